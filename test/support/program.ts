/** Locates the `tidemark` executable that tests start. */
import { join, resolve } from 'node:path'

const ROOT = resolve(import.meta.dirname, '../..')

/**
 * By default, tests run the TypeScript sources. `.ci/run` sets `TIDEMARK_TEST_PROGRAM` to the built executable, which is what users install
 * and which starts with about half the CPU time.
 */
export const PROGRAM: string = process.env['TIDEMARK_TEST_PROGRAM'] ?? join(ROOT, 'cli/tidemark.mjs')

/** The executable of a source tree, such as an older version. */
export function programOf(root: string): string {
  return resolve(root) === ROOT ? PROGRAM : join(root, 'cli/tidemark.mjs')
}
