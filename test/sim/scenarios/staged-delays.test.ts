/** Delayed records in transactions, with late messages. Node 1 coordinates the transactions, and node 2 leads the delayed records. */
import { expect, it } from 'vitest'
import type { ProducerEpoch } from '../../../broker/transactions/markers.ts'
import { StageDelayedRecordsRequest } from '../../../protocol/gen/tidemark/v1/schedules.ts'
import type { ParticipantSet } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { SCHEDULED_TOPIC, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { type Jobs, PARTS, withJobs } from './job-fixture.ts'
import type { Scenario } from './scenario.ts'

const [COORDINATOR, SCHEDULER] = [1, 2]

class Timers {
  readonly #s: Scenario
  readonly #jobs: Jobs

  constructor(s: Scenario, jobs: Jobs) {
    this.#s = s
    this.#jobs = jobs
  }

  get stagedCount(): number {
    const counts = this.#s.cluster.nodes.map(({ life }) => (life?.process.isAlive ? life.inside?.broker()?.schedules.counts.staged : 0))
    return Math.max(...counts.map((count) => count ?? 0))
  }

  get shard(): number {
    return this.#s.node(COORDINATOR).life?.inside?.broker()?.schedules.topic.partitionOf(PARTS)?.number as number
  }

  async begin(): Promise<ProducerEpoch> {
    const { producerId, epoch } = await this.#s.cluster.run(this.#jobs.app.client.call('initTransactions', { timeoutMs: 0 }))
    return { producerId, epoch }
  }

  async stage(producer: ProducerEpoch, value: string, delayMs = 100): Promise<ParticipantSet> {
    const records = [{ record: { value: Buffer.from(value) }, due: { $case: 'delayMs', value: delayMs } as const }]
    const request = fromPartial(StageDelayedRecordsRequest, { ...producer, topic: PARTS, records })
    const { topicId, batches } = await this.#s.cluster.run(this.#jobs.app.client.call('stageDelayedRecords', request))
    return { group: '', topic: PARTS, topicId, partitions: [], delayedBatches: [...batches], runs: [] }
  }

  end(producer: ProducerEpoch, commit: boolean, participants: ParticipantSet[]) {
    return this.#s.cluster.run(this.#jobs.app.client.call('endTransaction', { ...producer, commit, participants }))
  }

  /** The values of the topic, once no record is staged or delayed. */
  async delivered(): Promise<string[]> {
    await this.#s.until('no record is staged', () => this.stagedCount === 0, 30_000)
    await this.#s.advance(3000)
    expect(await this.#s.cluster.run(this.#s.admin.delayed.count())).toEqual([])
    const consumer = this.#jobs.app.tm.consumer(PARTS, { start: 'earliest', end: 'now' })
    return this.#s.cluster.run(Array.fromAsync(consumer, ({ value }) => String(value)))
  }
}

function withTimers(script: (s: Scenario, timers: Timers, jobs: Jobs) => Promise<void>): Promise<void> {
  const config = { transactions: { ...CALM_CONFIG.transactions, statePartitions: 1 } }
  return withJobs({ config }, async (s, jobs) => {
    const timers = new Timers(s, jobs)
    const producer = await timers.begin()
    await timers.end(producer, false, [await timers.stage(producer, 'creates the internal topics')])
    await jobs.place(TRANSACTION_STATE_TOPIC, 0, [COORDINATOR, 3, SCHEDULER])
    await jobs.place(SCHEDULED_TOPIC, timers.shard, [SCHEDULER, 3, COORDINATOR])
    await s.advance(500)
    await script(s, timers, jobs)
  })
}

it('delivers only the batch that the commit lists, and not the copy of a retried or late request', () =>
  withTimers(async (s, timers) => {
    const producer = await timers.begin()
    await timers.stage(producer, 'response lost')
    const listed = await timers.stage(producer, 'listed')
    await s.advance(1000)
    expect(timers.stagedCount).toBe(2)
    await timers.end(producer, true, [listed])
    await timers.stage(producer, 'late')
    expect(await timers.delivered()).toEqual(['listed'])
  }))

it('ignores the marker of another producer that lists the batch', () =>
  withTimers(async (_, timers) => {
    const [owner, other] = [await timers.begin(), await timers.begin()]
    const batch = await timers.stage(owner, 'aborted')
    await timers.end(other, true, [batch])
    expect(timers.stagedCount).toBe(1)
    await timers.end(owner, false, [batch])
    expect(await timers.delivered()).toEqual([])
  }))

it('keeps the batches of open, committed and aborted transactions apart after a failover, and aborts those of a dead client', () =>
  withTimers(async (s, timers) => {
    const [committed, aborted, open, dead] = [await timers.begin(), await timers.begin(), await timers.begin(), await timers.begin()]
    await timers.end(committed, true, [await timers.stage(committed, 'committed', 2000)])
    await timers.end(aborted, false, [await timers.stage(aborted, 'aborted', 2000)])
    const batch = await timers.stage(open, 'open', 3000)
    await timers.stage(dead, 'dead')
    s.node(SCHEDULER).kill()
    await s.until('the next leader has loaded the batches', () => timers.stagedCount === 2)
    await timers.end(open, true, [batch])
    expect(await timers.delivered()).toEqual(['committed', 'open'])
  }))

it('finds and cancels a committed record whose marker is late', () =>
  withTimers(async (s, timers, jobs) => {
    const markers = s.cluster.network.hold(({ path }) => path.endsWith('/WriteMarkers'))
    const queue = openQueue(jobs.app.tm, PARTS)
    const commit = () => s.cluster.run(jobs.app.tm.transaction((tx) => tx.add(queue, 'timer', { key: 'k', delay: '1h' })))
    const id = await commit()
    expect(timers.stagedCount).toBe(1)
    expect(await s.cluster.run(queue.status(id))).toMatchObject({ state: 'delayed' })
    await commit()
    expect(await s.cluster.run(s.admin.delayed.count(PARTS))).toMatchObject({ waiting: 2 })
    await commit()
    expect(await s.cluster.run(s.admin.delayed.cancel(PARTS, { key: 'k' }))).toMatchObject({ cancelled: 3 })
    markers.release()
    expect(await timers.delivered()).toEqual([])
  }))

it('previews a cancellation only when no open transaction can add records below its bound', () =>
  withTimers(async (s, timers) => {
    const producer = await timers.begin()
    const batch = await timers.stage(producer, 'timer', 3_600_000)
    const preview = s.admin.delayed.cancel(PARTS, { all: true, dryRun: true })
    await s.advance(1000)
    await timers.end(producer, true, [batch])
    expect(await s.cluster.run(preview)).toMatchObject({ cancelled: 1 })
  }))

it('inquires about few batches of a large transaction whose marker is late', () =>
  withTimers(async (s, timers) => {
    const producer = await timers.begin()
    const batches: ParticipantSet[] = []
    for (let count = 0; count < 100; count++) batches.push(await timers.stage(producer, 'timer', 3_600_000))
    const markers = s.cluster.network.hold(({ path }) => path.endsWith('/WriteMarkers'))
    await timers.end(producer, true, batches)
    const counting = s.admin.delayed.count(PARTS)
    await s.until('inquiries have ended batches', () => timers.stagedCount < 99)
    expect(timers.stagedCount).toBeGreaterThan(80)
    markers.release()
    expect(await s.cluster.run(counting)).toMatchObject({ waiting: 100 })
  }))

it('does not confirm a marker on a leader that cannot commit', () =>
  withTimers(async (s, timers) => {
    const producer = await timers.begin()
    const batch = await timers.stage(producer, 'committed')
    const fetches = s.cluster.network.hold(
      ({ to, path, isAnswer }) => to === `n${SCHEDULER}` && !isAnswer && path.endsWith('Replica/Fetch'),
    )
    const other = await timers.begin()
    const schedules = s.node(SCHEDULER).life?.inside?.broker()?.schedules
    let isConfirmed = false
    const marker = { ...other, nextEpoch: other.epoch + 1, number: 0, committed: true }
    const ended = schedules?.markerReceiver({ kind: 'delayed', ...batch, offset: 1000 }).end(marker)
    void ended?.then(() => (isConfirmed = true))
    await s.advance(300)
    expect(isConfirmed).toBe(false)
    fetches.release()
    await s.until('the marker is confirmed', () => isConfirmed)
    await timers.end(producer, true, [batch])
    expect(await timers.delivered()).toEqual(['committed'])
  }))
