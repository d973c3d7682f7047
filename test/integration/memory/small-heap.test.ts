/** Grows each kind of state on a node with a 128 MiB heap and the default settings. TIDEMARK_SEED selects other names and sizes. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../client/index.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { streamOf } from '../../support/random.ts'
import { GROWTHS, postJson, prepareHealthyQueue, usageIn } from './growth.ts'

const SEED = Number(process.env['TIDEMARK_SEED'] ?? 1)
const BUDGET_BYTES = 48 * 1024 * 1024

it.each(Object.entries(GROWTHS))(`a node refuses more %s, finishes jobs, and restarts (seed ${SEED})`, async (name, growth) => {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-heap-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const node = await NodeProcess.start(directory, [], { NODE_OPTIONS: '--max-old-space-size=128' })
  onTestFinished(() => node.stop('SIGKILL'))
  await using tm = await connect(node.address)
  const usedBytes = async () => usageIn(await (await fetch(`http://${node.address}/metrics`)).text())[growth.kind]
  const work = await prepareHealthyQueue(tm)
  const post = (path: string, body: object) => postJson(`http://${node.address}${path}`, body)

  expect(await growth.grow({ tm, chance: streamOf(SEED, name), budgetBytes: BUDGET_BYTES, post })).toContain('limits.state_memory')
  expect(await usedBytes()).toBeGreaterThan(0.8 * BUDGET_BYTES)
  await work()

  await node.stop('SIGKILL')
  await node.start()
  await expect.poll(usedBytes, { interval: 500 }).toBeGreaterThan(0.8 * BUDGET_BYTES)
  await work()
})
