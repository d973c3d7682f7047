/** A node must close its logs before `shutdown_timeout` ends the process, even if every step of the shutdown waits in vain. */
import { expect, it } from 'vitest'
import { ARCHIVE_CONFIG } from '../archive-workload.ts'
import '../transaction-modules.ts'
import { TRANSACTION_CONFIG } from '../transaction-workload.ts'
import { play, TOPIC } from './scenario.ts'

function stopsInTime(shutdownTimeoutMs: number, fsyncMs: number, stallMs = 0): Promise<void> {
  return play({ config: { ...TRANSACTION_CONFIG, ...ARCHIVE_CONFIG, shutdownTimeoutMs } }, async (s) => {
    const { cluster, admin } = s
    await cluster.run(admin.createTopic('copies'))
    await cluster.run(admin.routes.create('copy', { from: TOPIC, to: 'copies' }))
    await s.advance(2000)
    await s.send(3)
    s.cut(1, [2, 3])
    s.cut(2, [3])
    for (const { disk } of cluster.nodes) disk.extraMs = { datasync: fsyncMs }
    const stalls = cluster.time.every(stallMs + 100, () => {
      for (const { life } of stallMs > 0 ? cluster.nodes : []) {
        life?.process.pause()
        cluster.time.after(stallMs, () => life?.process.resume())
      }
    })
    const startedMs = cluster.time.nowMs
    await cluster.run(Promise.all(cluster.nodes.map((node) => node.stop())))
    stalls.cancel()
    expect(cluster.time.nowMs - startedMs).toBeLessThan(shutdownTimeoutMs)
    expect([s.countOf('handover.unconfirmed'), s.countOf('node.stopped')]).toEqual([3, 3])
  })
}

it.each([2000, 5000, 10_000, 30_000])('isolated nodes with a route and an archive stop within %i ms', (timeoutMs) =>
  stopsInTime(timeoutMs, 0),
)

// Closing the logs takes four fsyncs in sequence, so it needs almost a quarter of the timeout.
it('isolated nodes with slow disks stop in time', () => stopsInTime(20_000, 1200))

it('isolated nodes on an overloaded machine stop in time', () => stopsInTime(20_000, 1200, 800))
