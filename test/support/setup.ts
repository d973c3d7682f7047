/** Vitest evaluates this file before each test file, even if the worker has run another one. */
import { registerSharedHooks } from './shared-hooks.ts'

registerSharedHooks()
