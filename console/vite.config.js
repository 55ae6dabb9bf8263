import { createHash } from "node:crypto";
import { readFileSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";

const BUILT = "../crates/skua/src/http/console/built";
const SOURCES = ["index.html", "package.json", "package-lock.json", "tsconfig.json", "vite.config.js", "public", "src"];
const COMPRESSED_MAX = 250_000;
const files = (path) =>
  statSync(path).isFile() ? [path] : readdirSync(path).sort().flatMap((name) => files(`${path}/${name}`));
const licence = (name) => `/*! ${name}\n${readFileSync(`node_modules/${name}/LICENSE`)}*/\n`;

// A test of the crate `skua` compares these hashes, so it finds stale files without Node.
function finish() {
  const script = `${BUILT}/console.js`;
  writeFileSync(script, licence("preact") + licence("uplot") + readFileSync(script));
  const size = files(BUILT).reduce((sum, file) => sum + gzipSync(readFileSync(file)).length, 0);
  if (size > COMPRESSED_MAX) throw new Error(`the console has ${size} compressed bytes, above ${COMPRESSED_MAX}`);
  const line = (file) => `${createHash("sha256").update(readFileSync(file)).digest("hex")}  ${file}\n`;
  writeFileSync("built.sha256", [...SOURCES, BUILT].flatMap(files).map(line).join(""));
}

export default {
  base: "./",
  plugins: [{ name: "finish", writeBundle: finish }],
  server: { proxy: { "/api": process.env.SKUA_CONSOLE ?? "http://127.0.0.1:8088" } },
  build: {
    outDir: BUILT,
    emptyOutDir: true,
    target: "es2022",
    modulePreload: false,
    rollupOptions: { output: { entryFileNames: "console.js", assetFileNames: "console[extname]" } },
  },
};
