/** The outcome that a rejected acknowledgement reports: after `failed`, the job must be delivered again. */
import { expect, it } from 'vitest'
import { TidemarkError } from '../../../protocol/errors.ts'
import '../job-modules.ts'
import { play, TOPIC } from './scenario.ts'

it('an acknowledgement whose response is lost until the lease has expired has an indeterminate outcome', () =>
  play({}, async (s) => {
    await s.send(1)
    const jobs = s.cluster.openClient('worker').tm.queue(TOPIC, { group: 'g' }).receive({ lease: '2s' })
    const { value: job } = await s.cluster.run(jobs.next())
    // The acknowledgement must not wait behind the worker's next request for jobs.
    await s.advance(200)
    s.cluster.network.cut(s.leader.host, 'worker')
    const acknowledged = job?.ack().catch((error: unknown) => TidemarkError.from(error))
    await s.advance(3000)
    s.cluster.network.resetSome(1)
    s.cluster.network.heal()
    expect(await s.cluster.run(Promise.resolve(acknowledged))).toMatchObject({ code: 'INVALID_RECORD_STATE', outcome: 'indeterminate' })
    expect(await s.cluster.run(s.admin.queues.describe({ topic: TOPIC, group: 'g' }))).toMatchObject([{ startOffset: 1n }])
  }))
