/** A fixed sample of the damage matrix. */
import { execFileSync } from 'node:child_process'
import { globSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../client/index.ts'
import { nodeRuntime } from '../../runtime/node.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { NodeProcess } from '../support/node-process.ts'
import { patternOf } from './damages.ts'
import { CellRunner, listCells, repeatCommand, sampleOf } from './matrix.ts'
import { readTree } from './tree.ts'
import { writeRound } from './workload.ts'

const SEED = 1
const SAMPLE_SIZE = 80

/** Cells that have found a bug. */
const REGRESSIONS = [
  'controller/ deleted staggered clean pair',
  'controller/ older staggered crash pair',
  './ older cluster clean first',
  './ older staggered clean pair',
  './ older staggered crash pair',
  'journal/N.journal no-barriers node crash last',
  'journal/N.journal cut-at-barrier staggered crash pair',
  'journal/N.journal cut-at-barrier single crash first',
  'meta.properties.json flip-end single clean first',
  'topics/P/ deleted single clean first',
  'topics/P/ older single clean first',
  'topics/P/ older staggered clean pair',
  'topics/P/partition.json deleted cluster clean first',
  'topics/P/partition.json older staggered crash pair',
]

const cells = await listCells(SEED)
const runner = new CellRunner()

it.for([...new Set([...REGRESSIONS, ...sampleOf(cells, SEED, SAMPLE_SIZE).map(({ name }) => name)])])('%s', async (name) => {
  const cell = cells.find((one) => one.name === name)
  if (cell === undefined) throw new Error('the matrix has no such cell')
  await expect(runner.run(cell), repeatCommand(cell, SEED)).resolves.toBeDefined()
})

it('has every kind of file of a node process and of the stored directories of released versions', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-damage-'))
  const node = await NodeProcess.start(directory)
  onTestFinished(async () => {
    await node.stop('SIGKILL')
    await rm(directory, { recursive: true })
  })
  const tm = await connect(node.address)
  for (const topic of ['orders', 'jobs', 'latest']) await tm.admin.createTopic(topic, { partitions: 1 })
  await writeRound(tm, nodeRuntime().timers, 0)
  await tm.close()
  await node.stop('SIGTERM')
  const written = [...(await readTree(nodeFiles, directory)).keys()]
  expect(written).toContain('controller.saved')
  const stored = globSync(join(import.meta.dirname, '../compatibility/*/*.tar.gz'))
    .flatMap((archive) => execFileSync('tar', ['-tzf', archive], { encoding: 'utf8' }).split('\n'))
    // With `--cores`, each folder in nodes/ is a data directory of its own. test/cli/cores.test.ts covers the loss of these folders.
    .map((path) => path.replace(/(?<=node-\d\/)nodes\/(?:\d+\/|$)/, ''))
    .flatMap((path) => /^(?:\.\/)?node-\d\/(.+)/.exec(path)?.[1] ?? [])
  expect(stored).not.toEqual([])
  const known = new Set(cells.map(({ kind }) => kind.replace(/ACTIVE|SEALED|COMPACTED/, 'N')))
  // A temporary file exists only during a write, and is never read.
  expect([...new Set([...written, ...stored].map(patternOf))].filter((kind) => !known.has(kind) && !kind.endsWith('.tmp'))).toEqual([])
})
