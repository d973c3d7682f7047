/** Queues, tested through the client library. */
import { beforeAll, describe, expect, it } from 'vitest'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import { json, Reject, Tidemark, topic } from '../../../client/index.ts'
import { withAuthentication } from '../../../client/auth/authenticated-transport.ts'
import type { Transport } from '../../../client/transport/transport.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { nodeClock, nodeRandom, nodeTimers } from '../../../runtime/node.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  async function filled(name: string, values: readonly string[], partitions = 1): Promise<string> {
    await tm.admin.createTopic(name, { partitions })
    await tm.producer().send(
      name,
      values.map((value, at) => ({ value, partition: at % partitions })),
    )
    return name
  }

  describe('work', () => {
    it('runs each job once, retries failures, and dead-letters jobs that are rejected, undecodable or out of attempts', async () => {
      await filled('mixed', ['{"n":0}', '{"n":1}', '{"n":2}', 'no json', '{"n":4}'])
      const Mixed = topic('mixed', { value: json<{ n: number }>() })
      const attempts: string[] = []
      const errors: string[] = []
      const stop = new AbortController()
      await tm.queue(Mixed, { group: 'g' }).work(
        ({ value, attempt }) => {
          attempts.push(`${value?.n}.${attempt}`)
          if (value?.n === 1 && attempt < 3) throw new Error('busy')
          if (value?.n === 2) throw new Reject('no such customer')
          if (value?.n === 4) throw new Error('always')
        },
        {
          retry: { attempts: 3, backoff: 1 },
          signal: stop.signal,
          onError: (error, { offset, attempt }) => {
            errors.push(`${offset}.${attempt} ${(error as Error).message}`)
            if (offset === 4n && attempt === 3) stop.abort()
          },
        },
      )
      expect(attempts.toSorted()).toEqual(['0.1', '1.1', '1.2', '1.3', '2.1', '4.1', '4.2', '4.3'])
      expect(errors.toSorted()).toEqual([
        '1.1 busy',
        '1.2 busy',
        '2.1 no such customer',
        expect.stringMatching(/^3.1 the value of record mixed-0 at offset 3: a value is not JSON/),
        '4.1 always',
        '4.2 always',
        '4.3 always',
      ])
    })

    it('extends the lease of a slow handler, so that no other worker gets the job', async () => {
      await filled('slow', ['a'])
      const stop = new AbortController()
      let count = 0
      const work = (): Promise<void> =>
        tm.queue('slow', { group: 'g' }).work(
          async (_job, { signal }) => {
            count++
            await new Promise((resolve) => setTimeout(resolve, 3000))
            expect(signal.aborted).toBe(false)
            stop.abort()
          },
          { lease: '1s', signal: stop.signal },
        )
      await Promise.all([work(), work()])
      expect(count).toBe(1)
    })

    it('on shutdown, lets handlers finish and immediately releases the jobs that were not started', async () => {
      await filled('ended', ['a', 'b', 'c', 'd'])
      const stop = new AbortController()
      const seen: string[] = []
      const begun = Promise.withResolvers<void>()
      const finish = Promise.withResolvers<void>()
      const working = tm.queue('ended', { group: 'g' }).work(
        async ({ value }) => {
          seen.push(`first ${String(value)}`)
          if (seen.length === 2) begun.resolve()
          await finish.promise
        },
        { concurrency: 2, signal: stop.signal, lease: '12h' },
      )
      await begun.promise
      stop.abort()
      finish.resolve()
      await working
      for await (const job of tm.queue('ended', { group: 'g' }).receive()) {
        seen.push(`second ${String(job.value)} ${job.attempt}`)
        await job.ack()
        if (seen.length === 4) break
      }
      expect(seen).toEqual(['first a', 'first b', 'second c 1', 'second d 1'])
    })

    it('does not wait for a hung handler if it has a timeout', async () => {
      await filled('hangs', ['a'])
      const stop = new AbortController()
      const attempts: number[] = []
      const told = Promise.withResolvers<unknown>()
      await tm.queue('hangs', { group: 'g' }).work(
        ({ attempt }, { signal }) => {
          attempts.push(attempt)
          if (attempt === 2) return stop.abort()
          signal.addEventListener('abort', () => told.resolve(signal.reason))
          return new Promise(() => {})
        },
        { timeout: 50, retry: { backoff: 1 }, signal: stop.signal },
      )
      expect(attempts).toEqual([1, 2])
      expect(await told.promise).toMatchObject({ code: 'STALLED' })
    })

    it('with key ordering, runs only the oldest unfinished record of each key, even while it waits for a retry', async () => {
      await tm.admin.createTopic('keyed')
      await tm.producer().send(
        'keyed',
        ['a1', 'a2', 'b1', 'a3', 'b2'].map((value) => ({ key: value.slice(0, 1), value })),
      )
      const stop = new AbortController()
      const done: string[] = []
      await tm.queue('keyed', { group: 'g' }).work(
        ({ value, attempt }) => {
          if (String(value) === 'a1' && attempt < 3) throw new Error('again')
          done.push(String(value))
          if (done.length === 5) stop.abort()
        },
        { concurrency: 5, ordering: 'key', retry: { backoff: 100 }, signal: stop.signal },
      )
      expect(done.filter((value) => value.startsWith('a'))).toEqual(['a1', 'a2', 'a3'])
      expect(done.slice(0, 2)).toEqual(['b1', 'b2'])
    })

    it('rejects when the topic is deleted', async () => {
      await filled('gone', [])
      const working = tm.queue('gone', { group: 'g' }).work(() => {})
      await tm.admin.deleteTopic('gone')
      await expect(working).rejects.toMatchObject({ code: expect.stringMatching(/^UNKNOWN_TOPIC/) as unknown })
    })
  })

  describe('receive', () => {
    it('yields jobs that can be acknowledged, retried after a backoff, rejected and extended', async () => {
      await filled('by-hand', ['a', 'b', 'c'], 3)
      const seen: string[] = []
      for await (const job of tm.queue('by-hand', { group: 'g' }).receive({ max: 10, lease: '30s' })) {
        seen.push(`${String(job.value)} ${job.attempt}`)
        if (String(job.value) === 'a') await job.reject('broken')
        else if (job.attempt === 1) await job.retry({ after: '10ms', reason: 'later' })
        else {
          await job.extend('1m')
          await job.ack()
        }
        if (seen.length === 5) break
      }
      expect(seen.toSorted()).toEqual(['a 1', 'b 1', 'b 2', 'c 1', 'c 2'])
    })

    it('rejects a repeated or late settlement, and invalid durations, with an explanation', async () => {
      await filled('refused', ['a', 'b'])
      const queue = tm.queue('refused', { group: 'g' })
      const jobs = queue.receive({ lease: '1s' })
      const [first, second] = [(await jobs.next()).value, (await jobs.next()).value]
      if (first === undefined || second === undefined) throw new Error('there are two jobs')
      await expect(first.extend('365d')).rejects.toThrow('the lease is 365d, expected 1s to 12h')
      await expect(first.retry({ after: '-1s' })).rejects.toMatchObject({ code: 'INVALID_CONFIG' })
      await first.ack()
      await expect(first.ack()).rejects.toMatchObject({
        code: 'INVALID_RECORD_STATE',
        message: 'the job refused-0 at offset 0 was already settled',
      })
      // Another worker gets the job when its lease has expired.
      const others = queue.receive()
      const again = (await others.next()).value
      expect(again).toMatchObject({ offset: 1n, attempt: 2 })
      await expect(second.ack()).rejects.toMatchObject({
        code: 'INVALID_RECORD_STATE',
        message: expect.stringMatching(/^the job refused-0 at offset 1 is no longer leased to this worker/) as unknown,
      })
      await again?.ack()
      await Promise.all([jobs.return(), others.return()])
    })

    it('discovers new partitions', async () => {
      await filled('growing', ['a'])
      const jobs = tm.queue('growing', { group: 'g' }).receive()
      await (await jobs.next()).value?.ack()
      await tm.admin.growTopic('growing', 2)
      await tm.producer().send('growing', { value: 'b', partition: 1 })
      expect((await jobs.next()).value).toMatchObject({ partition: 1, offset: 0n })
      await jobs.return()
    }, 30_000)

    it('ends when the connection closes, and with CANCELLED when its signal aborts', async () => {
      await filled('idle', [])
      const own = await cluster.connect()
      const waiting = own.queue('idle', { group: 'g' }).receive().next()
      const stop = new AbortController()
      const cancelled = tm.queue('idle', { group: 'g' }).receive({ signal: stop.signal }).next()
      await own.close()
      expect(await waiting).toEqual({ done: true, value: undefined })
      stop.abort()
      await expect(cancelled).rejects.toMatchObject({ code: 'CANCELLED' })
    })
  })

  describe('a lost response', () => {
    /** Creates a client whose work stream breaks when `isLost` returns true. The node applies the request, but its response is lost. */
    function clientLosing(isLost: (settlementCount: number) => boolean): Tidemark {
      const runtime = { clock: nodeClock, timers: nodeTimers, random: nodeRandom }
      const { tls, auth } = cluster.security
      const grpc = createGrpcTransport(nodeClock, { tls })
      const real = auth === undefined ? grpc : withAuthentication(grpc, auth, runtime)
      const transport: Transport = {
        connection(address) {
          const connection = real.connection(address)
          return {
            call: (name, request, options) => connection.call(name, request, options),
            openProduce: (events) => connection.openProduce(events),
            openFetch: (events) => connection.openFetch(events),
            openWork: (events) => {
              const lost = new Set<number>()
              const stream = connection.openWork({
                ...events,
                message: (response) => {
                  if (!lost.has(response.correlationId)) return events.message(response)
                  stream.close()
                  events.closed(new TidemarkError('UNAVAILABLE', 'the connection broke'))
                },
              })
              return {
                send: (request) => {
                  if (isLost(request.settlements.length)) lost.add(request.correlationId)
                  stream.send(request)
                },
                close: () => stream.close(),
              }
            },
          }
        },
        close: () => real.close(),
      }
      return new Tidemark(new ClusterClient({ runtime, transport, bootstrap: [cluster.entry.address], requestTimeoutMs: 30_000 }))
    }

    it('to an acknowledgement is not a failure, and the job runs once', async () => {
      await filled('unheard', ['a', 'b'])
      let lostCount = 0
      await using own = clientLosing((settlementCount) => settlementCount > 0 && lostCount++ === 0)
      const seen: string[] = []
      for await (const job of own.queue('unheard', { group: 'g' }).receive()) {
        seen.push(`${String(job.value)} ${job.attempt}`)
        await job.ack()
        if (seen.length === 2) break
      }
      expect(lostCount).toBeGreaterThan(1)
      // The lost response also contained the next job, so any attempt number is accepted for job b.
      expect(seen).toEqual(['a 1', expect.stringMatching(/^b /)])
    }, 60_000)
  })
})
