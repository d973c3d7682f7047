/** A processor whose restore takes long reports its progress, without changing which state its offsets belong to. */
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { parseProcessorReport } from '../../../protocol/transactions/processor-report.ts'
import '../stream-modules.ts'
import { PARTS, withJobs } from './job-fixture.ts'

it('shows what is left while the changelog arrives slowly, and nothing afterwards', () =>
  withJobs({}, async (s, { app }) => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-state-'))
    const { cluster } = s
    const counts: unknown[] = []
    const start = (name: string) => {
      const processor = cluster.openClient(name).tm.processor(PARTS, { group: 'counter', directory: join(directory.path, name) })
      const running = processor.run({ record: (_, { state }) => state.set(counts.push(state.get())) })
      return () => cluster.run(Promise.all([processor.close(), running]))
    }
    const send = () => cluster.run(app.tm.producer().send(PARTS, { key: 'k', value: 'v', partition: 0 }))
    const restoring = async () => {
      const [first] = await cluster.run(s.admin.groups.offsets('counter'))
      return parseProcessorReport(first?.metadata ?? '')?.restoring
    }
    await send()
    const stopFirst = start('first')
    await s.advance(5000)
    await stopFirst()

    const held = cluster.network.hold(({ from, path }) => from.startsWith('second') && path.includes('.Log/Fetch'))
    const stopSecond = start('second')
    await s.advance(9000)
    expect(await restoring()).toBeGreaterThan(0)
    held.release()
    await s.advance(3000)
    expect(await restoring()).toBe(0)
    await stopSecond()

    await send()
    const stopThird = start('third')
    await s.advance(5000)
    await stopThird()
    expect(counts).toEqual([undefined, 1])
  }))
