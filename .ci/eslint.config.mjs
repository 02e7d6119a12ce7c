// For `.ci/run scripts`, which copies this file to where it installs the imported packages.

import js from '@eslint/js'
import globals from 'globals'

export default [
  {
    // No pattern matches a script without an extension, and the caller has chosen the files.
    files: [() => true],
    languageOptions: { globals: { ...globals.browser, ...globals.node } },
    rules: js.configs.recommended.rules,
  },
]
