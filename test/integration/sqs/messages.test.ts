/** Sending, receiving and settling messages. */
import { hash } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { bodiesOf, errorOf, FIFO, redriveTo } from '../../support/sqs.ts'
import { times } from '../jobs/job-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { shareSqs } from './sqs-support.ts'

const MIB = 1024 * 1024
const text = (StringValue: string, DataType = 'String') => ({ DataType, StringValue })

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareSqs(deploy)
  const { create } = shared

  it('returns the body and the attributes exactly as they were sent', async () => {
    const queue = await create('exact')
    const Body = '\ufeff{ "n": 12345678901234567890.0,\r\n"text": "é😀" }'
    const MessageAttributes = {
      name: text('ü'),
      size: text('1.50', 'Number.a&b=c'),
      'image.raw': { DataType: 'Binary.png', BinaryValue: Uint8Array.of(0, 255) },
    }
    const sent = await queue.send(Body, { MessageAttributes, MessageSystemAttributes: { AWSTraceHeader: text('Root=1-2-3') } })
    const { MessageId, MD5OfMessageAttributes } = sent
    expect(MessageId).toMatch(/^[\da-f-]{36}$/)
    const Attributes = { ApproximateReceiveCount: '1', AWSTraceHeader: 'Root=1-2-3' }
    expect(await queue.next({ VisibilityTimeout: 0 })).toMatchObject({
      Body,
      MessageId,
      MessageAttributes,
      MD5OfMessageAttributes,
      Attributes,
    })
    const again = await queue.next({
      MessageAttributeNames: ['image.*'],
      MessageSystemAttributeNames: [],
      AttributeNames: ['ApproximateReceiveCount' as never],
    })
    expect(again.Attributes).toEqual({ ApproximateReceiveCount: '2' })
    expect(again.MD5OfMessageAttributes).toBe(
      hash('md5', Buffer.from('\0\0\0\x09image.raw\0\0\0\x0aBinary.png\x02\0\0\0\x02\0\xff', 'latin1')),
    )
    await queue.delete(again)
    await queue.delete(again)
    expect(await queue.counts()).toEqual([0, 0, 0])
  })

  it('accepts 1 MiB, also with a delay, and no more', async () => {
    const queue = await create('large')
    const body = '"'.repeat(MIB)
    for (const DelaySeconds of [0, 1]) {
      await queue.send(body, { DelaySeconds })
      expect((await queue.next()).Body === body).toBe(true)
    }
    expect(await errorOf(queue.send(body, { MessageAttributes: { a: text('b') } }))).toMatch(/^InvalidParameterValue.*1048584 bytes/)
    expect(await errorOf(queue.sendAll([body, 'x']))).toMatch(/BatchRequestTooLong/)
    expect(await errorOf(queue.send('x'.repeat(10 * MIB)))).toMatch(/^InvalidParameterValue.*exceeds/)
    expect(await queue.counts()).toEqual([0, 2, 0])
  })

  it('refuses invalid messages and writes nothing', async () => {
    const queue = await create('invalid')
    const attributes = (MessageAttributes: Record<string, ReturnType<typeof text>>) => queue.send('x', { MessageAttributes })
    const batch = (...ids: string[]) => queue.sqs.sendMessageBatch({ ...queue.at, Entries: ids.map((Id) => ({ Id, MessageBody: 'x' })) })
    const cases: [Promise<unknown>, RegExp][] = [
      [queue.send(''), /^MissingParameter: MessageBody/],
      [queue.send('a\ud800'), /^InvalidMessageContents.*U\+D800 at position 1/],
      [queue.send('x', { DelaySeconds: 901 }), /^InvalidParameterValue: DelaySeconds/],
      [queue.send('x', { MessageDeduplicationId: 'a' }), /requires a FIFO queue/],
      [attributes({ 'tidemark-job-dedupe': text('a') }), /reserved/],
      [attributes({ 'a..b': text('a') }), /needs a name/],
      [attributes({ a: text('') }), /needs a StringValue/],
      [attributes({ a: text('one', 'Number') }), /expected a number/],
      [attributes({ a: text('a', 'Text') }), /DataType/],
      [attributes(Object.fromEntries(times(11, (at) => [`a${at}`, text('a')]))), /11 attributes/],
      [batch(), /EmptyBatchRequest/],
      [batch(...times(11, String)), /TooManyEntriesInBatchRequest/],
      [batch('a', 'a'), /BatchEntryIdsNotDistinct/],
      [batch('a b'), /InvalidBatchEntryId/],
      [queue.receive({ MaxNumberOfMessages: 11 }), /MaxNumberOfMessages is 11/],
      [queue.receive({ WaitTimeSeconds: 21 }), /WaitTimeSeconds is 21/],
      [queue.delete({ ReceiptHandle: 'x' }), /^ReceiptHandleIsInvalid/],
    ]
    await Promise.all(cases.map(async ([request, expected]) => expect(await errorOf(request)).toMatch(expected)))
    expect(await queue.counts()).toEqual([0, 0, 0])
  })

  it('reports the result of each entry of a batch', async () => {
    const queue = await create('batches')
    const expected = (Code: string) => ({ Successful: [{ Id: '0' }, { Id: '2' }], Failed: [{ Id: '1', Code, SenderFault: true }] })
    expect(await queue.sendAll(['a', '\0', 'c'])).toMatchObject(expected('InvalidMessageContents'))
    const handles = [(await queue.next()).ReceiptHandle, 'wrong', (await queue.next()).ReceiptHandle]
    const request = { ...queue.at, Entries: handles.map((ReceiptHandle, at) => ({ Id: `${at}`, ReceiptHandle, VisibilityTimeout: 0 })) }
    expect(await queue.sqs.changeMessageVisibilityBatch(request)).toMatchObject(expected('ReceiptHandleIsInvalid'))
    expect(await queue.counts()).toEqual([2, 0, 0])
    expect(await queue.sqs.deleteMessageBatch(request)).toMatchObject(expected('ReceiptHandleIsInvalid'))
    expect(await queue.counts()).toEqual([0, 0, 0])
  })

  it('wakes a long poll for a message, the end of a delay and a change of visibility', async () => {
    const queue = await create('polls', { DelaySeconds: '900', VisibilityTimeout: '43200' })
    await queue.send('much later')
    let [message] = await Promise.all([queue.next(), queue.send('now', { DelaySeconds: 0 })])
    for (const seconds of [0, 1]) [message] = await Promise.all([queue.next(), queue.hide(message, seconds)])
    expect(message).toMatchObject({ Body: 'now', Attributes: { ApproximateReceiveCount: '3' } })
    await queue.send('soon', { DelaySeconds: 1 })
    expect(await queue.next()).toMatchObject({ Body: 'soon' })
    await expect.poll(() => queue.counts()).toEqual([0, 2, 1])
    await queue.send('visible', { DelaySeconds: 0 })
    await queue.sqs.purgeQueue(queue.at)
    expect(await queue.counts()).toEqual([0, 0, 0])
    await queue.delete(message)
  })

  it('accepts the newest receipt after its timeout, and counts older ones', async () => {
    const queue = await create('late', { VisibilityTimeout: '0' })
    await queue.send('a')
    const [older, newest] = [await queue.next(), await queue.next()]
    const stale = async () =>
      Number(/^tidemark_sqs_stale_receipts_total (\d+)/m.exec(await (await shared.cluster.fetch('/metrics')).text())?.[1])
    const before = await stale()
    await queue.delete(older)
    expect(await errorOf(queue.hide(older, 60))).toMatch(/^InvalidParameterValue.*received again/)
    expect(await stale()).toBe(before + 2)
    await expect.poll(() => queue.counts()).toEqual([1, 0, 0])
    await queue.delete(newest)
    expect(await queue.counts()).toEqual([0, 0, 0])
  })

  it('keeps redelivering whole batches without a redrive policy', async () => {
    const queue = await create('unlimited', { VisibilityTimeout: '0' })
    const { Successful = [] } = await queue.sendAll(times(10, String))
    expect(new Set(Successful.map(({ MessageId }) => MessageId)).size).toBe(10)
    for (let round = 0; round < 12; round++) expect(await queue.receive({ WaitTimeSeconds: 20 })).toHaveLength(10)
  })

  it('delivers one message of a FIFO group at a time, without duplicates', async () => {
    const queue = await create('ordered.fifo', FIFO)
    await queue.sendAll(['a1', 'a1', 'a2'], { MessageGroupId: 'a' })
    await queue.send('a1', { MessageGroupId: 'b' })
    const { SequenceNumber } = await queue.send('a1', { MessageGroupId: 'b', MessageDeduplicationId: 'own' })
    const first = await queue.next()
    expect((await queue.next()).Attributes).toMatchObject({ MessageGroupId: 'b', MessageDeduplicationId: 'own', SequenceNumber })
    expect(await queue.receive()).toEqual([])
    await queue.hide(first, 0)
    expect(await errorOf(queue.delete(first))).toMatch(/^InvalidParameterValue.*expired/)
    const again = await queue.next()
    const [second] = await Promise.all([queue.next(), queue.delete(again)])
    expect(bodiesOf([first, again, second])).toEqual(['a1', 'a1', 'a2'])
    expect(await queue.counts()).toEqual([0, 2, 0])
  })

  it('deduplicates per group on request, and validates FIFO messages', async () => {
    const queue = await create('scoped.fifo', { FifoQueue: 'true', DeduplicationScope: 'messageGroup' })
    const ids = { MessageGroupId: 'a', MessageDeduplicationId: 'same' }
    for (const MessageGroupId of 'aab') await queue.send(MessageGroupId, { ...ids, MessageGroupId })
    expect(bodiesOf([await queue.next(), await queue.next()])).toEqual(['a', 'b'])
    expect(await errorOf(queue.send('x'))).toMatch(/^MissingParameter: MessageGroupId/)
    expect(await errorOf(queue.sendAll(['x']))).toMatch(/^InvalidParameterValue.*MessageGroupId/)
    expect(await errorOf(queue.send('x', { MessageGroupId: 'a' }))).toMatch(/MessageDeduplicationId is required/)
    expect(await errorOf(queue.send('x', { ...ids, DelaySeconds: 1 }))).toMatch(/DelaySeconds/)
    expect(await queue.counts()).toEqual([0, 2, 0])
  })

  it.each(['', '.fifo'])('moves a message to dead%s after maxReceiveCount, and back with a redrive', async (suffix) => {
    const [name, type] = [`source${suffix}`, suffix === '' ? {} : FIFO]
    const dead = await create(`dead${suffix}`, type)
    const queue = await create(name, { ...type, ...redriveTo(`dead${suffix}`, 2), VisibilityTimeout: '0' })
    expect((await queue.sqs.listDeadLetterSourceQueues(dead.at)).queueUrls).toEqual([queue.at.QueueUrl])
    const MessageAttributes = { size: text('1', 'Number') }
    const { MessageId } = await queue.send('poison', { MessageGroupId: 'a', MessageAttributes })
    await queue.next()
    await queue.next()
    expect(await queue.receive({ WaitTimeSeconds: 1 })).toEqual([])
    const letter = await dead.next()
    const Attributes = { ApproximateReceiveCount: '3', DeadLetterQueueSourceArn: (await queue.attributes())['QueueArn'] }
    expect(letter).toMatchObject({ MessageId, Attributes })
    expect(letter.MessageAttributes).toEqual(MessageAttributes)
    await dead.hide(letter, 0)
    await shared.cluster.tm.admin.queues.deadLetters.redrive({ topic: name, group: `sqs.${name}` })
    expect(await queue.next()).toMatchObject({ MessageId, MessageAttributes, Attributes: { ApproximateReceiveCount: '1' } })
    expect(await dead.counts()).toEqual([0, 0, 0])
  })
})
