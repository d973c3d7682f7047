/** Messages that keep failing, and redrive policies that change meanwhile. */
import { describe, expect, it } from 'vitest'
import { FIFO, redriveTo } from '../../support/sqs.ts'
import { rejectAll, valuesOf } from '../dead-letters/support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { shareSqs } from './sqs-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareSqs(deploy)

  describe.each(['standard', 'fifo'])('%s', (type) => {
    const nameOf = (name: string): string => (type === 'fifo' ? `${name}.fifo` : name)
    const create = (name: string, attributes = {}) => shared.create(nameOf(name), { ...(type === 'fifo' && FIFO), ...attributes })

    it('moves a message to the back after three receives, but not behind later messages', async () => {
      const queue = await create('rotated')
      let order = ''
      const run = async (sent: string, receiveCount: number): Promise<void> => {
        for (const body of sent) await queue.send(body, { MessageGroupId: body })
        for (let count = 0; count < receiveCount; count++) {
          const message = await queue.next()
          order += message.Body
          await (/[XY]/.test(message.Body ?? '') ? queue.hide(message, 0) : queue.delete(message))
        }
      }
      await run('XYabc', 13)
      await run('de', 6)
      expect(order).toBe('XXXYYYabcXYXYXYdeXY')
    })

    it('keeps a message that waits for a deleted dead-letter queue when the policy is removed', async () => {
      const dead = await create('deleted')
      const queue = await create('kept', redriveTo(nameOf('deleted')))
      await shared.sqs.deleteQueue(dead.at)
      await shared.cluster.untilInSync()
      await queue.send('a', { MessageGroupId: 'a' })
      await queue.hide(await queue.next(), 0)
      expect(await queue.receive()).toEqual([])
      const polled = queue.next()
      await queue.set({ RedrivePolicy: '' })
      expect(await polled).toMatchObject({ Body: 'a', Attributes: { ApproximateReceiveCount: '2' } })
    })

    it('applies a higher and a lower maxReceiveCount to a message in flight', async () => {
      const dead = await create('dead')
      const queue = await create('changed', redriveTo(nameOf('dead')))
      const { MessageId } = await queue.send('a', { MessageGroupId: 'a' })
      for (const count of [9, 2]) {
        const message = await queue.next()
        await queue.set(redriveTo(nameOf('dead'), count))
        await shared.cluster.untilInSync()
        await queue.hide(message, 0)
      }
      expect(await queue.receive()).toEqual([])
      expect(await dead.next()).toMatchObject({ MessageId })
    })
  })

  it('dead-letters a job that a native worker rejects, although the queue has no policy', async () => {
    await (await shared.create('native')).send('a')
    await rejectAll(shared.cluster.tm, { topic: 'native', group: 'sqs.native' })
    expect(await valuesOf(shared.cluster.tm, 'native.sqs.native.dead')).toEqual(['a'])
  })

  it('delivers a FIFO dead letter that is sent back with its deduplication id', async () => {
    const dead = await shared.create('letters.fifo', FIFO)
    const queue = await shared.create('resent.fifo', { ...FIFO, ...redriveTo('letters.fifo') })
    const { MessageId } = await queue.send('a', { MessageGroupId: 'a' })
    await queue.hide(await queue.next(), 0)
    expect((await dead.next()).Attributes?.MessageDeduplicationId).toBe(MessageId)
    await queue.send('a', { MessageGroupId: 'a', MessageDeduplicationId: MessageId })
    expect(await queue.next()).toMatchObject({ Body: 'a' })
  })
})
