import { createRequire } from 'node:module'

// The page has no dependencies of its own, and borrows the linter of the TypeScript SDK.
const js = createRequire(new URL('../../sdk/typescript/', import.meta.url))('@eslint/js')

// tsc knows the browser's globals, and reports undefined names.
export default [{ files: ['page/*.js'], rules: { ...js.configs.recommended.rules, 'no-undef': 'off' } }]
