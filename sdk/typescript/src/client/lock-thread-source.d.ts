/** leasing/lock-main.ts with its imports, as one CommonJS script. scripts/build.js generates it. */
export const threadSource: string;
