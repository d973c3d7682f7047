/** Locates the `tidemark` executable that tests start. */
import { join } from 'node:path'

/**
 * By default, tests run the TypeScript sources. `.ci/run` sets `TIDEMARK_TEST_PROGRAM` to the built executable, which is what users install
 * and which starts with about half the CPU time.
 */
export const PROGRAM: string = process.env['TIDEMARK_TEST_PROGRAM'] ?? join(import.meta.dirname, '../../cli/tidemark.mjs')
