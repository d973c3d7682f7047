/**
 * A node and its archive in format 6, with an access key and SQS queues. `failed` is in a dead-letter queue, the visibility timeout of `late`
 * has ended, and `first` was deleted from a FIFO queue.
 */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../broker/config/config.ts'
import type { AccessKey } from '../../client/index.ts'
import { bodiesOf, errorOf, sqsAt, TestQueue } from '../support/sqs.ts'
import { client, foldersWith, start, unpack } from './stored-nodes.ts'

describe.each(foldersWith('sqs'))('stored in %s', (folder) => {
  it.each(['data directory', 'archive'])('continues the SQS queues from the %s', async (source) => {
    const stored = await unpack<{ failedId: string; late: object; attributes: Record<string, string>; key: AccessKey }>(folder, 'sqs')
    const { failedId, late, attributes, key } = stored.contents
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    const auth = { ...defaultNodeConfig({}).auth, mode: 'optional' as const }
    const node = await start(stored, source === 'archive' ? 2 : 1, { listen: [{ host: '127.0.0.1', port: 0 }], archive, auth })
    if (source === 'archive') await (await client(`127.0.0.1:${node.port}`)).admin.archive.restoreCluster()
    const endpoint = `http://127.0.0.1:${node.port}`
    expect(await errorOf(sqsAt(endpoint, { ...key, secretAccessKey: 'wrong' }).listQueues())).toMatch(/^SignatureDoesNotMatch/)
    const sqs = sqsAt(endpoint, key)
    // The SDK would adopt the time of the `Date` header, which does not follow the fixture's clock.
    Object.assign(sqs.config, { disableClockSkewCorrection: async () => true })
    const [queue, dead, ordered] = [new TestQueue(sqs, 'work'), new TestQueue(sqs, 'dead'), new TestQueue(sqs, 'ordered.fifo')]
    expect((await sqs.listQueueTags(queue.at)).Tags).toEqual({ team: 'billing' })
    await queue.delete(late)
    expect(await queue.attributes()).toEqual({
      ...attributes,
      ApproximateNumberOfMessages: '0',
      ApproximateNumberOfMessagesNotVisible: '0',
    })
    expect(await dead.receive()).toMatchObject([{ MessageId: failedId, MessageAttributes: { size: { DataType: 'Number' } } }])
    await ordered.sendAll(['first', 'third'], { MessageGroupId: 'other' })
    expect(bodiesOf([await ordered.next(), await ordered.next()])).toEqual(['second', 'third'])
  })
})
