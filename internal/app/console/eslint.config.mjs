import { createRequire } from 'node:module'

// The console has no dependencies of its own, and borrows the linter of the TypeScript SDK.
const js = createRequire(new URL('../../../sdk/typescript/', import.meta.url))('@eslint/js')

// These scripts are neither linted nor type-checked.
const exempt = 'actions activity api app around ask bulks chart dom limits nodes overview process processes query rows schedules text words workers'

const typeChecked = {
  create: (context) => ({
    Program(node) {
      if (!context.sourceCode.text.startsWith('// @ts-check\n')) context.report({ node, message: 'Begin the file with "// @ts-check".' })
    },
  }),
}

export default [
  { ignores: exempt.split(' ').map((name) => `ui/${name}.js`) },
  {
    files: ['ui/*.js'],
    plugins: { console: { rules: { 'type-checked': typeChecked } } },
    // tsc knows the browser's globals, and reports undefined names.
    rules: { ...js.configs.recommended.rules, 'no-undef': 'off', 'console/type-checked': 'error' },
  },
]
