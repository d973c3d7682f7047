/** `Tidemark.transaction`. */
import { beforeAll, describe, expect, it } from 'vitest'
import { json, type Message, type Tidemark, TidemarkError, topic, type Transaction } from '../../../client/index.ts'
import { ENLIST, type Enlistable, type Enlistment } from '../../../client/transactions/enlistment.ts'
import { transactionRunner } from '../../../client/transactions/lazy-runner.ts'
import { PRODUCERS_MAX } from '../../../client/transactions/producer-pool.ts'
import { TransactionAdminService } from '../../../protocol/gen/tidemark/v1/transaction_admin.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { LIBRARY_PRODUCER_EXPIRY_MS, PARTICIPANTS_MAX, TRANSACTION_EPOCH_MAX } from '../../../protocol/transactions/limits.ts'
import { numbers, type TestNode } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES, type Topology } from '../topologies.ts'
import { InterceptedClient } from './intercepted-client.ts'
import { committedValues, rawCall } from './support.ts'

const settings = { transactions: { timeoutMaxMs: 900_000, statePartitions: 3 } }
const failed = (code: string, text = ''): object => ({ code, outcome: 'failed', message: expect.stringContaining(text) })
const lost = (): Promise<never> => Promise.reject(new TidemarkError('UNAVAILABLE', 'connection lost'))
const never = (): Promise<never> => new Promise(() => {})

/** Sends `value` to partitions 0 and 1. */
function sendPair(tx: Transaction, name: string, value: string): Promise<void> {
  return tx.send(name, [
    { value, partition: 0 },
    { value, partition: 1 },
  ])
}

function commitPair(tm: Tidemark, name: string, value: string): Promise<void> {
  return tm.transaction((tx) => sendPair(tx, name, value))
}

let cluster: Deployment
let topicCount = 0

async function newTopic(partitions = 2, configs: Record<string, string> = {}): Promise<string> {
  const name = `topic-${++topicCount}`
  await cluster.createTopic(name, { partitions, configs })
  return name
}

const values = (name: string): Promise<string[]> => committedValues(cluster.admin, name)

/** The values of all records in the log, including those of open and aborted transactions. */
async function written(name: string): Promise<string[]> {
  const messages = await Array.fromAsync(cluster.admin.consumer(name, { start: 'earliest', end: 'now', uncommitted: true }))
  return messages.map(({ value }) => String(value))
}

/** Checks that the topic has no committed record, and that no open transaction blocks its consumers. */
async function expectAborted(name: string): Promise<void> {
  await cluster.admin.producer().send(name, { value: 'plain', partition: 0 })
  expect(await values(name)).toEqual(['plain'])
}

/** Shares one deployment among the tests of the enclosing `describe`. */
function useDeployment({ deploy }: Topology): void {
  beforeAll(async () => {
    // No node is stopped here. The long session timeout keeps the coordinator's metadata lease valid while the process is overloaded.
    cluster = await deploy({ shared: true, settings: { ...settings, autoCreateTopics: true, sessionTimeoutMs: 30_000 } })
    await commitPair(cluster.tm, await newTopic(), 'creates the state topic')
    return () => cluster.close()
  })
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  useDeployment(topology)

  it('writes nothing until the function returns, then commits with one request to the coordinator', async () => {
    const Orders = topic(await newTopic(), { key: 'string', value: json<{ total: number }>() })
    const watched = new InterceptedClient(cluster)
    const result = await watched.tm.transaction(async (tx) => {
      await tx.send(Orders, { key: 'c1', value: { total: 7 } })
      await tx.send('auto-created', { value: 'taken' })
      expect([await written(Orders.name), watched.calls]).toEqual([[], []])
      return 'result'
    })
    expect([result, await values(Orders.name), await values('auto-created')]).toEqual(['result', ['{"total":7}'], ['taken']])
    await commitPair(watched.tm, Orders.name, 'second')
    expect(watched.steps).toEqual(['init', 'commit', 'commit'])
    const { producerId = 0, epoch, address } = watched.calls.at(-1) ?? {}
    expect([epoch, address]).toEqual([1, (await cluster.leaderOf(TRANSACTION_STATE_TOPIC, producerId % 3)).address])
  })

  it('writes one batch, or nothing, without a coordinator', async () => {
    const name = await newTopic(4)
    const watched = new InterceptedClient(cluster)
    await watched.tm.transaction((tx) => tx.send(name, []))
    await watched.tm.transaction((tx) => tx.send(name, { value: 'alone' }))
    await watched.tm.transaction((tx) => tx.send(name, [{ value: 'a' }, { key: 'k', value: 'b' }, { key: 'k', value: 'c' }]), {
      compression: 'gzip',
    })
    expect([(await values(name)).sort(), watched.calls]).toEqual([['a', 'alone', 'b', 'c'], []])
  })

  it('keeps the order of sends that are not awaited or use an asynchronous codec, and copies their bytes', async () => {
    const name = await newTopic(1, { 'max.message.bytes': '2048' })
    const slow = topic(name, { value: { encode: async (text: string) => Buffer.from(text), decode: String } })
    await cluster.tm.transaction((tx) => {
      const bytes = Buffer.from('first')
      void tx.send(name, { value: bytes })
      bytes.fill('x')
      for (const value of numbers(1000)) void tx.send(Number(value) % 3 === 0 ? slow : name, { value })
    })
    expect(await values(name)).toEqual(['first', ...numbers(1000)])
  })

  it('runs more transactions at once than it has producers', async () => {
    const name = await newTopic()
    const watched = new InterceptedClient(cluster)
    let running = 0
    let runningMax = 0
    // A producer is reused only if its commit is reported as complete, and the coordinator waits just one second for the markers. A repeated
    // commit waits again, so that reuse does not depend on the speed of the machine.
    const sendUntilComplete = async (send: () => Promise<object>): Promise<object> => {
      const response = await send()
      return 'complete' in response && response.complete === false ? sendUntilComplete(send) : response
    }
    watched.intercept = (_, send) => {
      runningMax = Math.max(runningMax, ++running)
      return sendUntilComplete(send).finally(() => running--)
    }
    const all = numbers(PRODUCERS_MAX + 16)
    await Promise.all(all.map((value) => commitPair(watched.tm, name, value)))
    expect((await values(name)).sort()).toEqual([...all, ...all].sort())
    expect(runningMax).toBeGreaterThanOrEqual(PRODUCERS_MAX)
    expect(new Set(watched.calls.flatMap(({ producerId }) => producerId ?? [])).size).toBeLessThan(all.length)
  })

  it('sends ahead beyond bufferBytes, follows a growing topic, and aborts if the function throws', async () => {
    const [kept, dropped] = [await newTopic(1), await newTopic(1)]
    const options = { bufferBytes: 0 }
    await cluster.tm.transaction(async (tx) => {
      await tx.send(kept, { value: 'early' })
      await expect.poll(() => written(kept)).toEqual(['early'])
      expect(await values(kept)).toEqual([])
      await cluster.admin.admin.growTopic(kept, 2)
      await cluster.untilInSync()
      await tx.send(kept, { value: 'late', partition: 1 })
    }, options)
    expect((await values(kept)).sort()).toEqual(['early', 'late'])
    const thrown = new RangeError('from the application')
    const throwing = cluster.tm.transaction(async (tx) => {
      await tx.send(dropped, { value: 'early' })
      await expect.poll(() => written(dropped)).toEqual(['early'])
      throw thrown
    }, options)
    await expect(throwing).rejects.toBe(thrown)
    await expectAborted(dropped)
  })

  it('aborts if one record is too large, is rejected, or has no partition', async () => {
    const [name, strict] = [await newTopic(), await newTopic(1, { 'max.message.bytes': '2048', 'cleanup.policy': 'compact' })]
    for (const [record, code] of [
      [{ key: 'k', value: 'x'.repeat(4096) }, 'RECORD_TOO_LARGE'],
      [{ value: 'no key' }, 'INVALID_RECORD'],
      [{ key: 'k', value: 'v', partition: 1 }, 'UNKNOWN_PARTITION'],
    ] as const) {
      const sending = cluster.tm.transaction((tx) => Promise.all([sendPair(tx, name, 'partial'), tx.send(strict, record)]))
      await expect(sending).rejects.toMatchObject(failed(code))
    }
    await expectAborted(name)
  })

  it('repartitions for a topic that was recreated earlier, and aborts if it is recreated during the transaction', async () => {
    const [name, other] = [await newTopic(1), await newTopic(1)]
    const recreate = async (partitions: number): Promise<void> => {
      await cluster.admin.admin.deleteTopic(name)
      await cluster.createTopic(name, { partitions })
      await cluster.untilInSync()
    }
    const watched = new InterceptedClient(cluster)
    const records = numbers(20).map((key) => ({ key, value: key }))
    await watched.tm.transaction((tx) => tx.send(name, records))
    await recreate(3)
    await watched.tm.transaction((tx) => tx.send(name, records))
    expect([(await values(name)).sort(), watched.steps]).toEqual([numbers(20).sort(), ['init', 'commit']])
    const work = async (tx: Transaction): Promise<void> => {
      await Promise.all([tx.send(other, { value: 'partial' }), tx.send(name, { value: 'partial', partition: 0 })])
      await expect.poll(() => written(name)).toContain('partial')
      await recreate(3)
      await tx.send(name, { value: 'partial', partition: 1 })
    }
    await expect(watched.tm.transaction(work, { bufferBytes: 0 })).rejects.toMatchObject(failed('UNKNOWN_TOPIC_ID'))
    await expectAborted(other)
  })

  it('does not resend a transaction that an operator has aborted', async () => {
    const name = await newTopic()
    const watched = new InterceptedClient(cluster)
    watched.intercept = async ({ commit, producerId, epoch }, send) => {
      if (commit) await rawCall(cluster, TransactionAdminService.abortTransaction, { transactionalId: '', producerId, epoch })
      return send()
    }
    await expect(commitPair(watched.tm, name, 'lost')).rejects.toMatchObject(failed('TRANSACTION_ABORTED', 'by an operator'))
    expect([watched.steps, await values(name)]).toEqual([['init', 'commit', 'abort'], []])
  })

  it('reports an abort if a partition rejects the epoch and the coordinator does not say why', async () => {
    const name = await newTopic()
    const watched = new InterceptedClient(cluster)
    let producer = {}
    watched.intercept = async (call, send) => {
      if (call.name === 'heartbeatTransaction') return lost()
      return call.commit === undefined ? (producer = await send()) : send()
    }
    const work = async (tx: Transaction): Promise<void> => {
      await sendPair(tx, name, 'partial')
      await expect.poll(() => written(name)).toHaveLength(2)
      await rawCall(cluster, TransactionAdminService.abortTransaction, { transactionalId: '', ...producer })
      await expectAborted(name)
      await sendPair(tx, name, 'late')
    }
    await expect(watched.tm.transaction(work, { bufferBytes: 0 })).rejects.toMatchObject(failed('TRANSACTION_ABORTED', 'epoch'))
  })

  it.runIf(topology.isSecured)('aborts if a permission is missing or is revoked', async () => {
    const [allowed, revoked] = [await newTopic(), await newTopic()]
    const grant = { operation: 'write', topic: revoked } as const
    const { token } = await cluster.createUser('writer', [{ operation: 'write', topic: allowed }, grant])
    const tm = await cluster.connect({ auth: { token } })
    const work = async (tx: Transaction): Promise<void> => {
      await Promise.all([sendPair(tx, allowed, 'partial'), sendPair(tx, revoked, 'partial')])
      await expect.poll(() => written(revoked)).toHaveLength(2)
      await cluster.admin.admin.rules.remove([{ user: 'writer', ...grant }])
      await cluster.untilInSync()
    }
    await expect(tm.transaction(work, { bufferBytes: 0 })).rejects.toMatchObject(failed('TOPIC_AUTHORIZATION_FAILED', revoked))
    const both = tm.transaction((tx) => Promise.all([sendPair(tx, allowed, 'partial'), sendPair(tx, revoked, 'partial')]))
    await expect(both).rejects.toMatchObject(failed('TOPIC_AUTHORIZATION_FAILED', revoked))
    await expectAborted(allowed)
  })
})

describe('misuse and cancellation', () => {
  useDeployment(OPEN_NODE)

  it('fails for an invalid call, even if it is not awaited or its error is caught', async () => {
    const name = await newTopic()
    const rejecting = topic(name, { value: { encode: (text: string) => Promise.reject(new Error(`bad ${text}`)), decode: String } })
    const delayed = { value: 'later', delay: 'soon' }
    for (const [misuse, expected] of [
      [(tx) => void tx.send(rejecting, { value: 'value' }), failed('SERIALIZATION_FAILED', 'bad value')],
      [(tx) => tx.send(name, delayed).catch(() => {}), failed('USAGE', 'delay')],
      [(tx) => tx.ack({} as Message<null, null>), failed('USAGE', 'ack requires')],
    ] satisfies [(tx: Transaction) => unknown, object][]) {
      const running = cluster.tm.transaction(async (tx) => {
        await sendPair(tx, name, 'partial')
        await Promise.resolve(misuse(tx))
      })
      await expect(running).rejects.toMatchObject(expected)
    }
    await expect(cluster.tm.transaction(never, { timeOut: 1 } as object)).rejects.toMatchObject(failed('USAGE', 'did you mean timeout?'))
    const ended = await cluster.tm.transaction((tx) => tx)
    await expect(sendPair(ended, name, 'late')).rejects.toMatchObject(failed('CLOSED'))
    expect(await written(name)).toEqual([])
  })

  it('aborts at its timeout or signal without waiting for the function', async () => {
    const name = await newTopic()
    await expect(cluster.tm.transaction(never, { timeout: 20 })).rejects.toMatchObject(failed('TRANSACTION_ABORTED', 'timeout of 20ms'))
    const abort = new AbortController()
    const work = async (tx: Transaction): Promise<void> => {
      await sendPair(tx, name, 'partial')
      await expect.poll(() => written(name)).toHaveLength(2)
      abort.abort()
      await never()
    }
    for (let run = 0; run < 2; run++)
      await expect(cluster.tm.transaction(work, { bufferBytes: 0, signal: abort.signal })).rejects.toMatchObject(failed('CANCELLED'))
    expect(await written(name)).toHaveLength(2)
    await expectAborted(name)
  })

  it('ignores the signal once the commit is requested', async () => {
    const name = await newTopic()
    const [watched, abort] = [new InterceptedClient(cluster), new AbortController()]
    watched.intercept = ({ commit }, send) => {
      if (commit) abort.abort()
      return send()
    }
    await watched.tm.transaction((tx) => sendPair(tx, name, 'kept'), { signal: abort.signal })
    expect(await values(name)).toEqual(['kept', 'kept'])
  })

  it('is awaited by close, which rejects later transactions', async () => {
    const name = await newTopic()
    const tm = await cluster.connect()
    const running = commitPair(tm, name, 'kept')
    await tm.close()
    expect(await values(name)).toEqual(['kept', 'kept'])
    await running
    await expect(commitPair(tm, name, 'late')).rejects.toMatchObject(failed('CLOSED'))
  })
})

describe('coordinator faults', () => {
  useDeployment(OPEN_NODE)

  const unknownProducer = (): Promise<never> => Promise.reject(new TidemarkError('INVALID_PRODUCER_ID_MAPPING'))

  it('repeats a commit whose response is lost, and reports an outcome that stays unknown', async () => {
    const name = await newTopic()
    const watched = new InterceptedClient(cluster, 1000)
    const endWith = (...faults: (() => Promise<never>)[]): void => {
      watched.intercept = ({ commit }, send) => {
        const fault = commit === undefined ? undefined : faults.shift()
        return send().then(fault, fault)
      }
    }
    endWith(lost)
    await commitPair(watched.tm, name, 'retried')
    endWith(() => Promise.reject(new TidemarkError('INTERNAL')))
    await commitPair(watched.tm, name, 'settled by the abort')
    endWith(lost, unknownProducer, unknownProducer)
    const expired = { code: 'INVALID_PRODUCER_ID_MAPPING', outcome: 'indeterminate' }
    await expect(commitPair(watched.tm, name, 'expired')).rejects.toMatchObject(expired)
    endWith(...Array.from({ length: 100 }, () => lost))
    await expect(commitPair(watched.tm, name, 'unknown')).rejects.toMatchObject({ code: 'UNAVAILABLE', outcome: 'indeterminate' })
    const once = ['retried', 'settled by the abort', 'expired', 'unknown']
    expect((await values(name)).sort()).toEqual([...once, ...once].sort())
  })

  it('resends after an abort for missing heartbeats unless records were sent ahead, and keeps a slow transaction alive', async () => {
    const [resent, sentAhead, slow] = [await newTopic(), await newTopic(), await newTopic()]
    const [first, second] = [new InterceptedClient(cluster), new InterceptedClient(cluster)]
    const coordinatorHasAborted = Promise.withResolvers<void>()
    for (const watched of [first, second])
      watched.intercept = async ({ name, epoch, commit }, send) => {
        if (name === 'heartbeatTransaction' && epoch === 0) return lost()
        if (commit) await coordinatorHasAborted.promise
        return send()
      }
    const waiting = (name: string) => (tx: Transaction) => sendPair(tx, name, 'value').then(() => coordinatorHasAborted.promise)
    let callCount = 0
    const results = Promise.allSettled([
      cluster.tm.transaction(waiting(slow), { bufferBytes: 0 }),
      first.tm.transaction((tx) => sendPair(tx, resent, `call ${++callCount}`)),
      second.tm.transaction(waiting(sentAhead), { bufferBytes: 0 }),
    ])
    for (const name of [resent, sentAhead]) {
      await expect.poll(() => written(name)).toHaveLength(2)
      await sendPlain(name)
    }
    for (const name of [resent, sentAhead]) await expect.poll(() => values(name), { interval: 250 }).toEqual(['plain', 'plain'])
    coordinatorHasAborted.resolve()
    const fulfilled = { status: 'fulfilled' }
    expect(await results).toMatchObject([fulfilled, fulfilled, { reason: failed('TRANSACTION_ABORTED', 'without a heartbeat') }])
    expect([(await values(resent)).sort(), await values(slow)]).toEqual([
      ['call 1', 'call 1', 'plain', 'plain'],
      ['value', 'value'],
    ])
  })

  it('resends a limited number of times if the coordinator does not know the producer', async () => {
    const name = await newTopic()
    const watched = new InterceptedClient(cluster)
    let faultCount = 1
    watched.intercept = ({ commit }, send) => (commit && faultCount-- > 0 ? unknownProducer() : send())
    await commitPair(watched.tm, name, 'kept')
    faultCount = 100
    await expect(commitPair(watched.tm, name, 'lost')).rejects.toMatchObject(failed('INVALID_PRODUCER_ID_MAPPING'))
    expect([await values(name), faultCount]).toEqual([['kept', 'kept'], 96])
  })

  it('replaces a producer that is exhausted, incomplete or idle for long', async () => {
    const name = await newTopic()
    const watched = new InterceptedClient(cluster)
    for (const change of [{ nextEpoch: TRANSACTION_EPOCH_MAX + 1 }, { complete: false }, {}]) {
      watched.intercept = async (_, send) => ({ ...(await send()), ...change })
      await commitPair(watched.tm, name, 'value')
    }
    watched.aheadMs = LIBRARY_PRODUCER_EXPIRY_MS * 0.75
    await commitPair(watched.tm, name, 'value')
    expect(watched.steps.join(' ')).toBe('init commit init commit init commit init commit')
  })

  function sendPlain(name: string): Promise<unknown> {
    return Promise.all([0, 1].map((partition) => cluster.tm.producer().send(name, { value: 'plain', partition })))
  }
})

describe('enlistments', () => {
  useDeployment(OPEN_NODE)

  const participant = { group: 'group', topic: '', topicId: '', partitions: [], delayedBatches: [], runs: [] }

  it('commits several buffers in order, merges their acknowledgements, and aborts if staging fails', async () => {
    const name = await newTopic(1)
    const runner = await transactionRunner(new InterceptedClient(cluster).client)
    const events: unknown[] = []
    const enlistment: Enlistment = {
      participant,
      stage: async () => void events.push('staged'),
      ended: (error) => events.push(error?.code),
    }
    const message: Enlistable = { [ENLIST]: (all) => void all.of(participant, () => enlistment) }
    const buffers = [runner.createBuffer(), runner.createBuffer()]
    for (const [at, buffer] of buffers.entries())
      await buffer.fill((tx) => tx.send(name, { value: `${at}` }).then(() => tx.ack(message as unknown as Message<null, null>)))
    await expect(runner.commit(buffers, [{ participant, stage: lost }])).rejects.toMatchObject(failed('UNAVAILABLE'))
    await runner.commit(buffers, [])
    await runner.commit(buffers, [], { afterStaging: (buffer) => buffer === buffers[1] })
    expect(await values(name)).toEqual(['0', '1', '1'])
    expect(events).toEqual(['staged', 'UNAVAILABLE', 'staged', undefined, 'staged', undefined])
  })

  it('limits the participants and the size of a handler buffer', async () => {
    const name = await newTopic()
    const runner = await transactionRunner(new InterceptedClient(cluster).client)
    const buffer = runner.createBuffer()
    await buffer.fill((tx) => sendPair(tx, name, 'partial'))
    const groups = Array.from({ length: PARTICIPANTS_MAX - 1 }, () => ({ participant, stage: async () => {} }))
    await expect(runner.commit([buffer], groups)).rejects.toMatchObject(failed('LIMIT_EXCEEDED', 'at most 10000 partitions and groups'))
    await expectAborted(name)
    const oversized = runner.createBuffer().fill((tx) => tx.send(name, { value: Buffer.alloc(33 * 1024 * 1024) }))
    await expect(oversized).rejects.toMatchObject(failed('LIMIT_EXCEEDED', 'at most 33554432 bytes'))
  })
})

it('commits every transaction once while their coordinator and partition leaders stop', async () => {
  cluster = await SECURED_CLUSTER.deploy({ failover: true, settings })
  await cluster.admin.admin.createTopic('transfers', { partitions: 3 })
  const watched = new InterceptedClient(cluster)
  const send = (value: string): Promise<void> =>
    watched.tm.transaction((tx) =>
      tx.send(
        'transfers',
        [0, 1, 2].map((partition) => ({ value, partition })),
      ),
    )
  await send('0')
  let stopping: Promise<void> | undefined
  watched.intercept = ({ commit, address }, request) => {
    if (commit) stopping ??= (cluster.nodes.find((node) => node.address === address) as TestNode).stop()
    return request()
  }
  await Promise.all(
    [0, 1, 2, 3].map(async (caller) => {
      for (let at = 1; at <= 5; at++) await send(`${caller * 5 + at}`)
    }),
  )
  await stopping
  const expected = numbers(21).flatMap((value) => [value, value, value])
  await expect.poll(async () => (await values('transfers')).sort()).toEqual(expected.sort())
})
