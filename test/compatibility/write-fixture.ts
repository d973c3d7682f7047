/** Writes a fixture with the current code. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect, type Tidemark } from '../../client/index.ts'
import { nodeCountFor } from '../../controller/metadata/machines.ts'
import { MachineProcess } from '../support/machine-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { reservePorts } from '../support/ports.ts'
import { archiveOf } from './stored-nodes.ts'

export interface FixtureOptions {
  /** The data format that the feature introduced. The packed file is then named after the format instead of the feature. */
  readonly format?: number
  /** Whether the node has an archive, which ends with a restore point. The default is true. */
  readonly hasArchive?: boolean
  readonly cores?: number
  /** Node settings, as environment variables. */
  readonly environment?: Readonly<Record<string, string>>
}

/** The exports of a file in `fixtures/`. */
export interface Fixture {
  readonly options?: FixtureOptions
  /** Fills a new node. The result is stored as JSON, and `unpack` returns it as `contents`. */
  readonly write: (tm: Tidemark, node: NodeProcess) => Promise<unknown>
  /** Registers the tests of every stored version of the fixture. */
  readonly verify: () => void
}

/** Runs `write` on a new node, kills the node, and packs its files into the directory `target`. */
export async function writeFixture(feature: string, { options = {}, write }: Fixture, target: string): Promise<void> {
  const { format, hasArchive = true, cores = 1, environment } = options
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
  // Versions before 0.3.0 do not have the flag.
  const flags = cores === 1 ? [] : ['--cores', `${cores}`]
  const node = new MachineProcess(await reservePorts(nodeCountFor(cores)), join(directory, 'node-1'), flags, {
    ...(hasArchive && { TIDEMARK_ARCHIVE_URL: archiveOf({ directory }).url }),
    TIDEMARK_QUEUES_STATE_PARTITIONS: '1',
    ...environment,
  })
  try {
    await node.start()
    await using tm = await connect(node.address)
    const contents = (await write(tm, node)) ?? {}
    if (hasArchive) await tm.admin.archive.createPoint()
    await node.stop('SIGKILL')
    writeFileSync(join(directory, 'contents.json'), JSON.stringify({ storedAtMs: Date.now(), contents }))
    mkdirSync(target, { recursive: true })
    const file = join(target, `${format === undefined ? feature : `format-${format}`}.tar.gz`)
    execFileSync('tar', ['--owner=0', '--group=0', '--sort=name', '-czf', file, '-C', directory, '.'])
  } finally {
    await node.stop('SIGKILL')
    rmSync(directory, { recursive: true, force: true })
  }
}
