/** An unresponsive or missing leader: Ctrl-C stops commands immediately, and results from the other leaders are still shown. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { FakeBroker } from '../client/fake-broker.ts'
import { until } from '../client/support.ts'
import { finished, NO_CONTEXTS, startCli } from './support.ts'

/** Longer than any test timeout. */
const LONG_TIMEOUT = ['--timeout', '1h']

/** The notice that shows how a time argument was interpreted. */
const TIME = /^reading from \S+Z\n$/

let broker: FakeBroker

beforeEach(async () => {
  broker = await FakeBroker.start(2)
  broker.createTopic('t', 2)
  broker.moveLeader('t', 0, 0)
  broker.moveLeader('t', 1, 1)
  broker.hung.add(1)
})

afterEach(async () => {
  broker.hung.clear()
  await broker[Symbol.asyncDispose]()
})

/** Sends SIGINT to a command once `isWaiting` returns true, and returns its exit status and output. */
async function interrupted(args: readonly string[], isWaiting: () => boolean, input = ''): ReturnType<typeof finished> {
  const child = startCli([...args, ...LONG_TIMEOUT], { env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: broker.addresses[0] ?? '' } })
  child.stdin?.end(input)
  const ended = finished(child)
  await until(isWaiting)
  child.kill('SIGINT')
  return ended
}

const isAsked = (name: string) => (): boolean => broker.calls.includes(name)

describe('Ctrl-C while a partition leader is unresponsive', () => {
  it.each([
    ['is looking up end offsets', ['consume', 't', '--offset', '-5'], 'describeLogs', /^$/],
    ['is resolving a timestamp', ['consume', 't', '--offset', '@-1h'], 'describeLogs', TIME],
    ['is looking up its start position', ['consume', 't', '-e'], 'listOffsets', /^$/],
  ])('stops a consumer that %s', async (_, args, call, stderr) => {
    expect(await interrupted(args, isAsked(call))).toEqual({ code: 130, stdout: '', stderr: expect.stringMatching(stderr) })
  })

  it('stops a producer, which reports unfinished operations', async () => {
    const isSent = (): boolean => broker.produced.length > 0
    expect(await interrupted(['produce', 't', '-p', '1'], isSent, 'x\n')).toEqual({
      code: 130,
      stdout: '',
      stderr: expect.stringMatching(/^interrupted; some operations did not finish .*\n$/),
    })
  })
})

describe('a command that reads some partitions', () => {
  it.each([
    ['-5', /^$/],
    ['@-1h', TIME],
    ['start', /^$/],
  ])('from %s does not contact the leaders of other partitions', async (offset, stderr) => {
    const child = startCli(['consume', 't', '-p', '0', '-e', '--offset', offset], {
      env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: broker.addresses[0] ?? '' },
    })
    expect(await finished(child)).toEqual({ code: 0, stdout: '', stderr: expect.stringMatching(stderr) })
  })
})

describe('tidemark offsets', () => {
  it('shows the partitions that have a leader, reports the others, and exits with status 1', async () => {
    broker.hung.clear()
    broker.moveLeader('t', 1, -1)
    const env = { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: broker.addresses[0] ?? '' }
    const { code, stdout, stderr } = await finished(startCli(['offsets', 't', '-o', 'json'], { env }))
    expect({ code, rows: JSON.parse(stdout) as unknown, stderr }).toEqual({
      code: 1,
      rows: [
        { partition: 0, earliest: 0, latest: 0, highWatermark: 0, records: 0, bytes: 0, segments: 1 },
        { partition: 1, error: 'LEADER_NOT_AVAILABLE' },
      ],
      stderr: expect.stringMatching(/^error: t-1 has no leader at the moment \[LEADER_NOT_AVAILABLE\]\. .*\n$/),
    })
  })
})
