/** Earlier versions of tidemark, extracted from the git history, for tests that run them next to this version. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'vitest'
import type { connect, Tidemark } from '../../client/index.ts'
import type { Place } from '../faults/support.ts'

const ROOT = join(import.meta.dirname, '../..')
/** Ignored by git. It is below the project's root, so that the earlier versions find its packages. */
const VERSIONS = join(ROOT, '.ci/results/versions')

/** The commits of the releases that the tests run. */
const COMMITS = {
  'version-0.2.0': 'a8305c06ec0cd1c66477df320852c5804ad24cda',
  'version-0.3.0': '2432f8f35a2ca4e48e05257fa744eb06605d8e5c',
  'version-0.4.0': 'c0b51aa0955a1042e338ae4770d02fa15a15091a',
} as const

const SOURCES = ['broker', 'cli', 'client', 'controller', 'log', 'protocol', 'runtime', 'schemas', 'package.json']

/**
 * Extracts a version and returns its root. Skips the test if the history does not have the commit. Tests share the directory and must not
 * modify it. Node's compile cache is keyed by path, so each version is then compiled only once.
 */
export function extractVersion({ skip }: Pick<TestContext, 'skip'>, version: keyof typeof COMMITS): string {
  const commit = COMMITS[version]
  const root = join(VERSIONS, commit)
  if (existsSync(root)) return root
  if (spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT }).status !== 0)
    skip(`needs git and commit ${commit}, which a shallow clone or a source archive does not have`)
  mkdirSync(VERSIONS, { recursive: true })
  const draft = mkdtempSync(`${root}-`)
  try {
    // `git archive` rejects a path that the version does not have.
    const present = execFileSync('git', ['ls-tree', '--name-only', commit, ...SOURCES], { cwd: ROOT, encoding: 'utf8' })
    execFileSync('git', ['archive', '--output', `${draft}.tar`, commit, ...present.trim().split('\n')], { cwd: ROOT })
    execFileSync('tar', ['-xf', `${draft}.tar`, '-C', draft])
    renameSync(draft, root)
  } catch (error) {
    // The rename fails if another test file has extracted the version in the meantime.
    if (!existsSync(root)) throw error
  } finally {
    for (const path of [draft, `${draft}.tar`]) rmSync(path, { recursive: true, force: true })
  }
  return root
}

/** Connects with the library of the extracted version in `root`, until the test ends. */
export async function connectAs(root: string, addresses: readonly string[], place: Place): Promise<Tidemark> {
  const library: { connect: typeof connect } = await import(join(root, 'client/index.ts'))
  const tm = await library.connect(addresses)
  place.after(() => tm.close())
  return tm
}
