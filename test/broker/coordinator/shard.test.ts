/** The guarantees of a change to one shard, and which of them survive a failover. */
import { describe, expect, it } from 'vitest'
import { Shard } from '../../../broker/coordinator/shard.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'
import { type Counter, type CounterRecord, COUNTERS } from './counters.ts'
import { type LogSuccession, SimLog } from './sim-log.ts'

const NOTHING: LogSuccession = { batches: [], committedCount: 0 }

function openShard(time: VirtualTime, chance: Chance, succession: LogSuccession, graceMs = 0) {
  const log = new SimLog(time, chance, succession, false)
  const failures: string[] = []
  const shard = new Shard<Counter, CounterRecord>({
    kind: { ...COUNTERS, isBusy: ({ value }) => value % 2 === 1, countItems: ({ value }) => value },
    partition: 0,
    log,
    clock: time,
    graceMs: () => graceMs,
    prepare: async () => {},
    broken: ({ code }) => void failures.push(code),
  })
  return { log, shard, failures, loaded: shard.load() }
}

async function openActive(graceMs = 0) {
  const time = new VirtualTime()
  const opened = openShard(time, streamOf(1, 'log'), NOTHING, graceMs)
  await time.advance(5000)
  await opened.loaded
  return { ...opened, time }
}

const codeOf = (change: Promise<unknown>): Promise<string> =>
  change.then(
    () => 'done',
    (error: unknown) => TidemarkError.from(error).code,
  )

describe('a change', () => {
  it('updates the memory and the entities of a subject, which the next shard computes from the log', async () => {
    const { shard, log, time } = await openActive()
    const stateOf = (one: typeof shard) => [one.memoryBytes, Array.from(one.entitiesOf('a'), ({ key }) => key)]
    for (const key of ['a1', 'a2', 'a1', 'b1', 'a3']) void shard.change(key, (counter) => counter.add(1))
    void shard.change('a2', (counter) => counter.remove())
    void shard.change('a4', (counter) => counter.read())
    expect(stateOf(shard)).toEqual([304, ['a1', 'a3']])
    await time.advance(5000)
    const next = openShard(time, streamOf(2, 'log'), log.succeed())
    await time.advance(5000)
    expect(stateOf(next.shard)).toEqual([304, ['a1', 'a3']])
    shard.close(new TidemarkError('NOT_COORDINATOR'))
    expect(stateOf(shard)).toEqual([0, []])
  })

  it('updates the busy entities and the item count', async () => {
    const { shard } = await openActive()
    const add = (key: string, amount: number) => {
      void shard.change(key, (counter) => counter.add(amount))
      return { busy: Array.from(shard.busy, ({ value }) => value), itemCount: shard.itemCount }
    }
    expect(add('a', 2)).toEqual({ busy: [], itemCount: 2 })
    expect(add('b', 3)).toEqual({ busy: [3], itemCount: 5 })
    expect(add('b', 1)).toEqual({ busy: [], itemCount: 6 })
  })

  it('is visible to the next request immediately, and is acknowledged once committed', async () => {
    const { shard, time } = await openActive()
    const answers: number[] = []
    void shard.change('a', (counter) => counter.add(2)).then((value) => answers.push(value))
    void shard.change('a', (counter) => counter.read()).then((value) => answers.push(value))
    expect(shard.entities.get('a')?.value).toBe(2)
    await time.advance(0)
    expect(answers).toEqual([])
    await time.advance(5000)
    expect(answers).toEqual([2, 2])
  })

  it('has no effect when it is rejected', async () => {
    const { shard } = await openActive()
    const refused = shard.change('a', () => {
      throw new TidemarkError('INVALID_REQUEST')
    })
    expect(await codeOf(refused)).toBe('INVALID_REQUEST')
    expect(shard.entities.size).toBe(0)
  })

  it('that removes the last record of a key drops the key, and requests for it wait for the commit', async () => {
    const { shard, time } = await openActive()
    void shard.change('a', (counter) => counter.add(1))
    void shard.change('a', (counter) => counter.remove())
    expect(shard.entities.size).toBe(0)
    let told: number | undefined
    void shard.change('a', (counter) => counter.read()).then((value) => (told = value))
    await time.advance(0)
    expect(told).toBeUndefined()
    await time.advance(5000)
    expect(told).toBe(0)
  })

  it('gives the entity a new version, unless it only records progress', async () => {
    const { shard } = await openActive()
    const versionOf = (): number | undefined => shard.entities.get('a')?.changedOffset
    void shard.change('a', (counter) => counter.add(1))
    const version = versionOf()
    void shard.change('a', (counter) => ({ ...counter.add(1), isProgress: true }))
    expect(versionOf()).toBe(version)
    void shard.change('a', (counter) => counter.add(1))
    expect(versionOf()).toBeGreaterThan(version as number)
  })

  it('that is too large for one batch is written in parts, each evaluated again', async () => {
    const { shard, log, time } = await openActive()
    const left = Array.from({ length: 5000 }, (_, index): CounterRecord => ({ key: 'a', value: index + 1 }))
    const done = shard.changeInPieces('a', ({ value }) => left.slice(value))
    await time.advance(20_000)
    await done
    expect(log.length).toBe(3)
    expect(shard.entities.get('a')?.value).toBe(5000)
  })
})

it('a shard starts its timeouts later after a failover, because the former leader may have continued for a while', async () => {
  const time = new VirtualTime()
  const written = { batches: [[COUNTERS.encode({ key: 'a', value: 3 })]], committedCount: 1 }
  const { shard, loaded } = openShard(time, streamOf(1, 'log'), written, 60_000)
  await time.advance(100)
  await loaded
  expect(shard.entities.get('a')?.changedAtMs).toBeGreaterThanOrEqual(60_000)
})

it('requests that wait for an entity are released when the shard is closed', async () => {
  const { shard } = await openActive()
  void shard.change('a', (counter) => counter.add(1)).catch(() => {})
  const counter = shard.entities.get('a')
  shard.close(new TidemarkError('NOT_COORDINATOR'))
  expect(counter?.isDismissed).toBe(true)
  expect(await codeOf(shard.change('a', (one) => one.add(1)))).toBe('NOT_COORDINATOR')
})

/**
 * Two counters are incremented while leaders change and writes are rolled back or time out. Under any leader, a counter never falls below
 * an acknowledged value and never exceeds the requested total.
 */
it.each(Array.from({ length: 30 }, (_, seed) => seed))('an acknowledged result holds for every later leader (seed %i)', async (seed) => {
  const chance = streamOf(seed, 'faults')
  const time = new VirtualTime()
  const told = new Map([
    ['a', 0],
    ['b', 0],
  ])
  const asked = new Map(told)
  let current = openShard(time, streamOf(seed, 'log'), NOTHING)
  let answerCount = 0
  const wentBack: string[] = []
  const takeOver = (): void => {
    const former = current
    current = openShard(time, streamOf(seed, `log ${time.nowMs}`), former.log.succeed())
    current.loaded.catch(() => {})
    former.log.depose()
    former.shard.close(new TidemarkError('NOT_COORDINATOR'))
  }
  current.loaded.catch(() => {})
  for (let step = 0; step < 400; step++) {
    const { shard, log, failures } = current
    const key = pick(chance, ['a', 'b'])
    if (shard.isActive) {
      asked.set(key, (asked.get(key) ?? 0) + 1)
      const least = told.get(key) ?? 0
      shard
        .change(key, (counter) => counter.add(1))
        .then(
          (value) => {
            answerCount++
            if (value <= least) wentBack.push(`${key} was ${least}, and is ${value}`)
            told.set(key, Math.max(told.get(key) ?? 0, value))
          },
          () => {},
        )
    }
    if (chance() < 0.04) log.takeBack()
    if (chance() < 0.04) log.timeOut()
    await time.advance(Math.floor(chance() * 20))
    // After a rollback, the shard's state contains records that are no longer in the log, so a new shard must take over.
    if (failures.length > 0 || chance() < 0.03) takeOver()
  }
  takeOver()
  await time.advance(10_000)
  expect(current.shard.isActive).toBe(true)
  expect(wentBack).toEqual([])
  for (const [key, least] of told) {
    const value = current.shard.entities.get(key)?.value ?? 0
    expect(value, `of ${key}`).toBeGreaterThanOrEqual(least)
    expect(value, `of ${key}`).toBeLessThanOrEqual(asked.get(key) ?? 0)
  }
  expect(answerCount).toBeGreaterThan(20)
})
