/** Vitest evaluates this file before each test file, even if the worker has run another one. */
import { flushCompileCache } from 'node:module'
import { afterAll } from 'vitest'
import './direct-imports.ts'
import { registerSharedHooks } from './shared-hooks.ts'

registerSharedHooks()

// Node writes its compile cache on exit, but Vitest kills its workers. Without this, each worker would compile the same modules again.
afterAll(() => flushCompileCache())
