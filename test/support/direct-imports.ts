/**
 * Resolves relative imports of TypeScript files without Vitest's resolver, which reports every import to the main process, including each
 * repetition of a lazy one. Only watch mode needs these reports.
 */
import { registerHooks } from 'node:module'

if (process.env['VITEST_MODE'] !== 'WATCH')
  registerHooks({
    resolve(specifier, context, nextResolve) {
      if (!specifier.startsWith('.') || !specifier.endsWith('.ts')) return nextResolve(specifier, context)
      return { url: new URL(specifier, context.parentURL).href, format: 'module-typescript', shortCircuit: true }
    },
  })
