/** Earlier versions of tidemark, extracted from the git history, for tests that run them next to this version. */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'vitest'

const ROOT = join(import.meta.dirname, '../..')

/** The commit that each version's folder was made from, and the last commit at feature level 3. */
const COMMITS = {
  'version-1': '7fc2becfdcb585e2bd19910ce695fd2912e319a3',
  'version-1-extended': '89e77ffc4fc99507e2b62a29649b498ac4156317',
  'level-3': '87bf737d6a0f28ee847aa94f588d7c9462a3b80c',
} as const

const SOURCES = ['broker', 'cli', 'client', 'controller', 'log', 'protocol', 'runtime', 'package.json']

/** Extracts a version below `directory` and returns its root. Skips the test if the history does not have the commit. */
export function extractVersion({ skip }: Pick<TestContext, 'skip'>, version: keyof typeof COMMITS, directory: string): string {
  const commit = COMMITS[version]
  if (spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT }).status !== 0)
    skip(`needs git and commit ${commit}, which a shallow clone or a source archive does not have`)
  const root = join(directory, version)
  mkdirSync(root)
  execFileSync('git', ['archive', '--output', `${root}.tar`, commit, ...SOURCES], { cwd: ROOT })
  execFileSync('tar', ['-xf', `${root}.tar`, '-C', root])
  symlinkSync(join(ROOT, 'node_modules'), join(root, 'node_modules'), 'junction')
  return root
}
