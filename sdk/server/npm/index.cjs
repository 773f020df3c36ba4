// @ts-check
"use strict";
const { arch, platform } = require("node:process");

/** @type {typeof import("./index.d.cts").binary} */
exports.binary = function binary() {
  const name = `holdfast-server-${platform}-${arch}`;
  const file = platform === "win32" ? "holdfast.exe" : "holdfast";
  try {
    return require.resolve(`${name}/bin/${file}`);
  } catch (cause) {
    const tarball = `${name.replaceAll("-", "_")}.tgz`;
    throw new Error(`the holdfast binary for this platform is missing: install ${tarball} of the release`, { cause });
  }
};
