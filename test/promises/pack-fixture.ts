/** Packs the working directory of a script that makes a fixture. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export function packFixture(work: string, target: string, contents: unknown = {}, name = 'one-node'): void {
  writeFileSync(join(work, 'contents.json'), JSON.stringify({ storedAtMs: Date.now(), contents }))
  mkdirSync(target, { recursive: true })
  execFileSync('tar', ['--owner=0', '--group=0', '--sort=name', '-czf', join(target, `${name}.tar.gz`), '-C', work, '.'])
}
