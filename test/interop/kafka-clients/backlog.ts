/**
 * Tests one client against `backlog.max.records` on three nodes. It writes to a topic with one full partition until it is refused, and then
 * while a worker drains the topic. No acknowledged record may be lost, and no record may be repeated.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Tidemark } from '../../../client/index.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { differenceOf } from './differences.ts'
import { Program } from './program.ts'

const LIMIT = 30
const [CHUNKS, CHUNK_LINES] = [100, 12]
const PAUSE_MS = 30

/** The commands to test. kafkajs reports refusals instead of retrying them, so it needs a command that lists the acknowledged records. */
export function backlogCommands(client: string): string[][] {
  return client === 'kafkajs'
    ? [
        ['offer', 'idempotent'],
        ['offer', 'pipelined'],
      ]
    : [['produce']]
}

/** Returns a summary, or throws a description of the first failure. `words` is the command that starts the client's program. */
export async function driveBacklog(
  tm: Tidemark,
  nodes: readonly NodeProcess[],
  words: readonly string[],
  command: readonly string[],
  topic: string,
): Promise<string> {
  await tm.admin.createTopic(topic, { partitions: 2 * nodes.length, configs: { 'backlog.max.records': `${LIMIT}` } })
  await tm.producer().send(
    topic,
    Array.from({ length: LIMIT }, () => ({ value: 'filler', partition: 0 })),
  )
  const lines = Array.from({ length: CHUNKS * CHUNK_LINES }, (_, at) => `key-${at % 50}\t${at}`)
  const refusedBefore = await refusedCount(nodes)
  const program = new Program([...words, nodes.map(({ address }) => address).join()], ...command, topic)
  const write = async (from: number, upTo: number): Promise<void> => {
    for (let at = from; at < upTo; at += CHUNK_LINES) await Promise.all([program.write(lines.slice(at, at + CHUNK_LINES)), sleep(PAUSE_MS)])
  }
  await write(0, lines.length / 2)
  while ((await refusedCount(nodes)) < refusedBefore + 5 && !program.hasEnded) await sleep(10 * PAUSE_MS)
  const stop = new AbortController()
  const working = tm.queue(topic, { group: 'g', start: 'earliest' }).work(() => sleep(PAUSE_MS), { concurrency: 6, signal: stop.signal })
  await write(lines.length / 2, lines.length)
  const printed = await program.done().finally(() => stop.abort())
  await working
  const records = await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))
  const written = records.filter(({ key }) => key !== null).map(({ key, value }) => `${String(key)}\t${String(value)}`)
  const isOffer = command[0] === 'offer'
  const expected = isOffer ? printed : lines
  const seen = written.filter((line) => expected.includes(line))
  const difference = differenceOf({
    expected,
    seen,
    sequenceOf: (line) => (isOffer ? line : (line.split('\t')[0] ?? '')),
    mayRepeat: false,
  })
  if (difference !== undefined) throw new Error(difference)
  if (new Set(written).size < written.length) throw new Error('a record of a failed send was written twice')
  if (expected.length === 0) throw new Error('no record was acknowledged')
  return `${expected.length} of ${lines.length} records acknowledged, ${(await refusedCount(nodes)) - refusedBefore} batches refused`
}

async function refusedCount(nodes: readonly NodeProcess[]): Promise<number> {
  const pages = await Promise.all(nodes.map(async ({ address }) => (await fetch(`http://${address}/metrics`)).text()))
  return pages.reduce((sum, page) => sum + Number(/^tidemark_backlog_refused_total (\d+)/m.exec(page)?.[1] ?? 0), 0)
}
