/** Packs the working directory of a script that makes a fixture. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { connect, type Tidemark } from '../../client/index.ts'
import { nodeCountFor } from '../../controller/machines.ts'
import { MachineProcess } from '../support/machine-process.ts'
import { reservePorts } from '../support/ports.ts'

export function packFixture(work: string, target: string, contents: unknown = {}, name = 'one-node'): void {
  writeFileSync(join(work, 'contents.json'), JSON.stringify({ storedAtMs: Date.now(), contents }))
  mkdirSync(target, { recursive: true })
  execFileSync('tar', ['--owner=0', '--group=0', '--sort=name', '-czf', join(target, `${name}.tar.gz`), '-C', work, '.'])
}

/** Runs `fill` on a new node with an archive, kills the node, and packs both into the directory that the command line names. */
export async function makeFixture(name: string, fill: (tm: Tidemark, address: string) => Promise<unknown>, cores = 1): Promise<void> {
  const [target] = process.argv.slice(2).map((path) => resolve(path))
  if (target === undefined) throw new Error('give the directory of the fixture')

  const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
  const environment = { TIDEMARK_ARCHIVE_URL: pathToFileURL(join(work, 'archive')).href, TIDEMARK_QUEUES_STATE_PARTITIONS: '1' }
  const node = new MachineProcess(await reservePorts(nodeCountFor(cores)), join(work, 'node-1'), ['--cores', `${cores}`], environment)
  try {
    await node.start()
    await using tm = await connect(node.address)
    const contents = await fill(tm, node.address)
    await tm.admin.archive.createPoint()
    await node.stop('SIGKILL')
    packFixture(work, target, contents, name)
  } finally {
    await node.stop('SIGKILL')
    rmSync(work, { recursive: true, force: true })
  }
}
