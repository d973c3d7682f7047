/** Requests about a job of a group that has no workers, as after a typo. */
import { describe, expect, it } from 'vitest'
import { captureWarnings } from '../../support/warnings.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { newQueue, shareCluster } from './support.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const cluster = shareCluster(topology)
  const codesOf = async (topic: string, group: string) =>
    (await cluster().tm.admin.queues.describe({ topic, group })).flatMap(({ warnings }) => warnings.map(({ code }) => code))

  it('warns with the nearest group, and reports the new queue until it is deleted', async () => {
    const warnings = captureWarnings()
    const { tm } = cluster()
    const { topic, queue, send, work, archivedCount } = await newQueue(cluster())
    const receipt = await send('job')
    work(() => 'done')
    await queue.result(receipt, { onWarning: () => {} })
    const typo = tm.queue(topic, { group: 'gg' })
    const warning = `no worker of group gg has requested a job from topic ${topic}; did you mean group "g"?`
    expect(await typo.status(receipt)).toMatchObject({ state: 'waiting', warning })
    const onWarning = (message: string): never => {
      throw new Error(message)
    }
    await expect(typo.result(receipt, { onWarning })).rejects.toThrow(warning)
    expect(await typo.cancel(receipt)).toBe(true)
    expect(warnings).toEqual([expect.stringMatching(/^TIDEMARK_UNKNOWN_GROUP .*did you mean group "g"/)])
    const body = JSON.stringify({ group: 'gg', partition: 0, offset: 0 })
    const response = await cluster().fetch(`/queues/${topic}/cancel`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    expect(await response.json()).toMatchObject({ state: 'cancelled', warning })
    expect([await codesOf(topic, 'g'), await codesOf(topic, 'gg')]).toEqual([[], ['QUEUE_WITHOUT_WORKERS']])
    await send('later')
    await expect.poll(archivedCount).toBe(2)
    await tm.admin.queues.delete({ topic, group: 'gg' })
    expect(await codesOf(topic, 'gg')).toEqual([])
    expect((await tm.admin.listTopics()).map(({ name }) => name)).not.toContain(`${topic}.gg.results`)
  })

  it('cancels a job before the first worker starts, and stops warning once it has', async () => {
    const { topic, queue, send, work, archivedCount } = await newQueue(cluster())
    const [cancelled, kept] = [await send('cancelled'), await send('kept')]
    const warnings: string[] = []
    expect(await queue.cancel(cancelled, { onWarning: (message) => warnings.push(message) })).toBe(true)
    expect(warnings).toEqual([`no worker of group g has requested a job from topic ${topic}`])
    work(({ value }) => String(value))
    expect(await queue.result(kept)).toBe('kept')
    expect(await queue.status(cancelled)).not.toHaveProperty('warning')
    expect(await codesOf(topic, 'g')).toEqual([])
    await expect.poll(archivedCount).toBe(2)
  })

  it.runIf(topology.isSecured)('does not suggest a group that the caller may not describe', async () => {
    const { topic, send } = await newQueue(cluster())
    const receipt = await send('job')
    await cluster().tm.admin.queues.reset({ topic, group: 'hidden' }, 'earliest')
    const { token } = await cluster().createUser('guest', [
      { operation: 'read', topic },
      { operation: 'read', group: 'hiden' },
    ])
    const guest = await cluster().connect({ auth: { token } })
    const { warning } = await guest.queue(topic, { group: 'hiden' }).status(receipt)
    expect(warning).toBe(`no worker of group hiden has requested a job from topic ${topic}`)
  })
})
