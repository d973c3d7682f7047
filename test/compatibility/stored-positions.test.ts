/**
 * A node in format 6. The group `readers` committed while `grown` had one partition. A queue with `ordering: 'latest'` has two dead letters
 * of one key, and the older one was redriven.
 */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { startWorker, textQueue } from '../integration/jobs/job-support.ts'
import { eventually } from '../integration/topologies.ts'
import { client, foldersWith, start, unpack } from './stored-nodes.ts'

describe.each(foldersWith('positions'))('stored in %s', (folder) => {
  async function open() {
    const stored = await unpack(folder, 'positions')
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    const node = await start(stored, 1, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
    return client(`127.0.0.1:${node.port}`)
  }

  it('reads an added partition from its beginning', async () => {
    const tm = await open()
    await tm.admin.growTopic('grown', 2)
    await tm.producer().send('grown', { partition: 1, value: 'added' })
    for await (const { value } of tm.consumer('grown', { group: 'readers', start: 'latest' })) return expect(String(value)).toBe('added')
  })

  it('supersedes the redriven job with the newer dead letter', async () => {
    const tm = await open()
    await tm.admin.queues.deadLetters.redrive({ topic: 'jobs', group: 'g' })
    const worker = startWorker(textQueue(tm, 'jobs'), { ordering: 'latest' })
    await eventually(async () => expect(worker.started).toEqual(['newer']))
  })
})
