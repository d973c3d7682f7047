/** Requests about a job of a group that has no workers, as after a typo. */
import { describe, expect, it } from 'vitest'
import { captureWarnings } from '../../support/warnings.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { newQueue, shareCluster } from './support.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const cluster = shareCluster(topology)
  const codesOf = async (topic: string, group: string) =>
    (await cluster().tm.admin.queues.describe({ topic, group })).flatMap(({ warnings }) => warnings.map(({ code }) => code))

  it('fails if a similar group has a queue, and creates none', async () => {
    const { tm } = cluster()
    const { topic, send } = await newQueue(cluster())
    const receipt = await send('job')
    await tm.admin.queues.reset({ topic, group: 'g' }, 'earliest')
    const typo = tm.queue(topic, { group: 'gg' })
    const failure = { code: 'GROUP_ID_NOT_FOUND', message: expect.stringContaining('did you mean group "g"?') }
    await expect(typo.status(receipt)).rejects.toMatchObject(failure)
    await expect(typo.result(receipt)).rejects.toMatchObject(failure)
    await expect(typo.cancel(receipt)).rejects.toMatchObject(failure)
    const body = JSON.stringify({ group: 'gg', partition: 0, offset: 0 })
    const headers = { 'content-type': 'application/json' }
    expect((await cluster().fetch(`/queues/${topic}/cancel`, { method: 'POST', headers, body })).status).toBe(404)
    expect(await tm.admin.queues.describe({ topic, group: 'gg' })).toEqual([])
    expect(await typo.cancel(await typo.add('own job'), { onWarning() {} })).toBe(true)
  })

  it('warns about any other group, and reports the new queue until it is deleted', async () => {
    const warnings = captureWarnings()
    const { tm } = cluster()
    const { topic, queue, send, work, archivedCount } = await newQueue(cluster())
    const receipt = await send('job')
    work(() => 'done')
    await queue.result(receipt, { onWarning: () => {} })
    const typo = tm.queue(topic, { group: 'other' })
    const warning = `no worker of group other has requested a job from topic ${topic}`
    expect(await typo.status(receipt)).toMatchObject({ state: 'waiting', warning })
    const onWarning = (message: string): never => {
      throw new Error(message)
    }
    await expect(typo.result(receipt, { onWarning })).rejects.toThrow(warning)
    expect(await typo.cancel(receipt)).toBe(true)
    expect(warnings).toEqual([expect.stringMatching(/^TIDEMARK_UNKNOWN_GROUP .*no worker of group other/)])
    const body = JSON.stringify({ group: 'other', partition: 0, offset: 0 })
    const response = await cluster().fetch(`/queues/${topic}/cancel`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    expect(await response.json()).toMatchObject({ state: 'cancelled', warning })
    expect([await codesOf(topic, 'g'), await codesOf(topic, 'other')]).toEqual([[], ['QUEUE_WITHOUT_WORKERS']])
    await send('later')
    await expect.poll(archivedCount).toBe(2)
    await tm.admin.queues.delete({ topic, group: 'other' })
    expect(await codesOf(topic, 'other')).toEqual([])
    expect((await tm.admin.listTopics()).map(({ name }) => name)).not.toContain(`${topic}.other.results`)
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
