name: Run on Debian
description: Runs a command as root on Debian, with Rust, Go and Node, as ./test needs it.
inputs:
  command:
    description: The command, from the root of the repository.
    required: true
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version: "1.25"
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 20
    # The tests make namespaces and loop devices, so the container is privileged.
    - shell: bash
      env:
        COMMAND: ${{ inputs.command }}
      run: |
        tools=$(dirname "$(command -v go)"):$(dirname "$(command -v node)")
        docker run --rm --init --privileged --volume /dev:/dev --sysctl net.ipv6.conf.all.disable_ipv6=0 \
          --volume "$RUNNER_TOOL_CACHE:$RUNNER_TOOL_CACHE:ro" --volume "$PWD:/skua" --workdir /skua \
          rust:bookworm bash -c "PATH=$tools:\$PATH $COMMAND"
