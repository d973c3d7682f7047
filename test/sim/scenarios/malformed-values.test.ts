/** A queue and a route filter a topic that has malformed JSON, while random faults are injected. */
import { expect, it, vi } from 'vitest'
import { between, streamOf } from '../../support/random.ts'
import { Faults } from '../faults.ts'
import { play } from './scenario.ts'

const KINDS = ['DE', 'FR', 'text', 'DE', 'malformed'] as const
const VALUES = Array.from({ length: 40 }, (_, at) => {
  const kind = KINDS[at % KINDS.length]
  return kind === 'text' ? `text ${at}` : `{"at":${at},"country":${kind === 'malformed' ? 'NaN' : `"${kind}"`}}`
})
const filter = 'value.country=DE'

it.each([1, 2])('a queue dead-letters each malformed value once, and a route stops at the first: seed %i', (seed) =>
  play({ seed }, async (s) => {
    const { cluster, admin } = s
    const { tm } = cluster.openClient('app')
    const [chance, faults] = [streamOf(seed, 'steps'), new Faults(cluster, streamOf(seed, 'faults'))]
    const valuesOf = (topic: string) =>
      cluster.run(Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }), ({ value }) => String(value)))
    for (const topic of ['sales', 'german']) await cluster.run(admin.createTopic(topic, { partitions: 1, replicas: 3 }))
    await cluster.run(admin.routes.create('germany', { from: 'sales', to: 'german', filter }))
    const worked = new Set<string>()
    const options = { ordering: 'key', lease: '2s', retry: { attempts: 100 } } as const
    void tm.queue('sales', { group: 'g', filter }).work(({ value }) => void worked.add(String(value)), options)
    const producer = tm.producer()
    const sent: Promise<unknown>[] = []
    for (const [at, value] of VALUES.entries()) {
      sent.push(producer.send('sales', { key: `k${at % 3}`, value }))
      await s.advance(between(chance, 5, 300))
      await vi.dynamicImportSettled()
      if (at % 5 === 4) faults.step()
    }
    faults.heal()
    await cluster.run(Promise.all(sent))
    await s.advance(30_000)

    expect(worked).toEqual(new Set(VALUES.filter((value) => value.includes('DE'))))
    expect((await valuesOf('sales.g.dead')).sort()).toEqual(VALUES.filter((value) => value.includes('NaN')).sort())
    expect(await valuesOf('german')).toEqual([VALUES[0], VALUES[3]])
  }),
)
