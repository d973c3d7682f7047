/** Simulates the next tidemark version: a copy of the current sources with one more feature level. */
import { cp, mkdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect } from 'vitest'
import { FEATURE_LEVEL } from '../../controller/metadata/feature-levels.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import { PlainClient } from '../integration/auth/auth-support.ts'
import { ROOT } from './support.ts'

/** The modules and files that a node needs. */
const MODULES = ['broker', 'cli', 'client', 'controller', 'log', 'protocol', 'runtime', 'schemas', 'package.json']

export const NEXT_LEVEL: number = FEATURE_LEVEL + 1

/** Writes the sources of the next version under `directory`, and returns their path. */
export async function makeNextVersion(directory: string): Promise<string> {
  const sources = join(directory, 'next-version')
  await mkdir(sources)
  await Promise.all(MODULES.map((module) => cp(join(ROOT, module), join(sources, module), { recursive: true })))
  await symlink(join(ROOT, 'node_modules'), join(sources, 'node_modules'), 'junction')
  const path = join(sources, 'controller/metadata/feature-levels.ts')
  const text = await readFile(path, 'utf8')
  const patched = text.replace('const FEATURES = {', `$&\n  next: { level: ${NEXT_LEVEL}, title: 'the next feature' },`)
  expect(patched).not.toBe(text)
  await writeFile(path, patched)
  return sources
}

/** Asks the active controller to raise the cluster to `NEXT_LEVEL`, as the first use of a new feature would. */
export async function raiseLevel(address: string): Promise<void> {
  const client = new PlainClient(address)
  try {
    await client.call(ControllerService.raiseFeatureLevel, { level: NEXT_LEVEL }, {})
  } finally {
    client.close()
  }
}
