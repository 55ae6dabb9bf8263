# Publishes the binaries, the packages, the images and the Helm chart for a tag such as v1.2.3.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  # The build runs the code of other crates, so its job can neither publish nor sign.
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    outputs:
      checksums: ${{ steps.checksums.outputs.hash }}
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with:
          persist-credentials: false

      - name: Check that the tag is the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version"
            exit 1
          fi
          grep -x "version: $version" packaging/helm/skua/Chart.yaml
          grep -x "appVersion: $version" packaging/helm/skua/Chart.yaml
          printf '%s\n' "VERSION=$version" "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"

      - name: Make the published image the default of the chart and the compose file
        run: |
          sed -i "s|localhost/skua|$IMAGE|" packaging/helm/skua/values.yaml packaging/compose.yml
          grep -F "repository: $IMAGE" packaging/helm/skua/values.yaml
          grep -F "$IMAGE:$VERSION" packaging/compose.yml

      # Debian has no package of Helm, and the runner's program is static.
      - name: Give Helm to the build
        run: install -D "$(command -v helm)" target/helm

      - uses: ./.github/debian
        with:
          command: >-
            bash -ec 'install target/helm /usr/local/bin/;
            apt-get update -qq;
            apt-get install -y -qq busybox-static ca-certificates python3 rpm tzdata gcc-aarch64-linux-gnu libc6-dev-arm64-cross;
            rustup target add aarch64-unknown-linux-gnu;
            packaging/release'

      - name: Note the hash of the checksums
        id: checksums
        run: echo "hash=$(sha256sum <target/packages/SHA256SUMS)" >>"$GITHUB_OUTPUT"

      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with:
          persist-credentials: false
      - uses: ./.github/debian
        with:
          command: ./test advisories

  tests:
    uses: ./.github/workflows/test.yml

  publish:
    needs: [build, advisories, tests]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      # The signatures name this workflow and the tag, so the project has no key that could be stolen.
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          name: packages
          path: target/packages

      # Each job of this run can replace the artifact, but none can change the output of another job.
      - name: Check that the packages are those of the build
        working-directory: target/packages
        env:
          HASH: ${{ needs.build.outputs.checksums }}
        run: |
          test "$(sha256sum <SHA256SUMS)" = "$HASH"
          sha256sum --check --strict SHA256SUMS
          diff <(cut -c 67- SHA256SUMS | sort) <(find . -mindepth 1 ! -path ./SHA256SUMS -printf '%P\n' | sort)

      - name: Name the version and the image
        run: printf '%s\n' "VERSION=${GITHUB_REF_NAME#v}" "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"

      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"

      - name: Publish the images
        id: images
        run: |
          for suffix in '' -operator; do
            image=$IMAGE$suffix:$VERSION
            for architecture in amd64 arm64; do
              docker load --input "target/packages/skua$suffix-image-$VERSION-$architecture.tar"
              docker tag "localhost/skua$suffix:$VERSION" "$image-$architecture"
              docker push "$image-$architecture"
            done
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
            digest=$(docker buildx imagetools inspect "$image" --format '{{json .Manifest.Digest}}' | tr -d '"')
            echo "digest$suffix=$digest" >>"$GITHUB_OUTPUT"
          done

      - name: Publish the chart
        id: chart
        run: |
          helm push "target/packages/skua-chart-$VERSION.tgz" "oci://$IMAGE/charts" 2>&1 |
            tee /dev/stderr | sed -n 's/^Digest: /digest=/p' | grep . >>"$GITHUB_OUTPUT"

      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2

      # A tag can be moved, so the signatures are about digests.
      - name: Sign the images, the chart and the checksums
        env:
          SERVER: ${{ steps.images.outputs.digest }}
          OPERATOR: ${{ steps.images.outputs.digest-operator }}
          CHART: ${{ steps.chart.outputs.digest }}
        run: |
          cosign sign --yes --recursive "$IMAGE@$SERVER" "$IMAGE-operator@$OPERATOR"
          cosign sign --yes "$IMAGE/charts/skua@$CHART"
          cosign sign-blob --yes --bundle "$RUNNER_TEMP/SHA256SUMS.sigstore.json" target/packages/SHA256SUMS

      - name: Attest the provenance of the files
        uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-checksums: target/packages/SHA256SUMS

      - name: Attest the provenance of the image
        uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.images.outputs.digest }}

      - name: Attest the provenance of the operator's image
        uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ env.IMAGE }}-operator
          subject-digest: ${{ steps.images.outputs.digest-operator }}

      - name: Attest the provenance of the chart
        uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ env.IMAGE }}/charts/skua
          subject-digest: ${{ steps.chart.outputs.digest }}

      # This step is the last, so that a release never names an image that is missing.
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" target/packages/* "$RUNNER_TEMP/SHA256SUMS.sigstore.json" \
            --verify-tag --title "Skua $VERSION" --notes "
          - Image for amd64 and arm64: \`$IMAGE:$VERSION\`
          - Helm chart: \`helm install skua oci://$IMAGE/charts/skua --version $VERSION\`
          - [Changes]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)"
