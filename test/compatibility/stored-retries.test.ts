/**
 * A node and its archive at feature level 8. `failed` has made `dependent` fail. `retried` and `redriven` have failed once, and are waiting
 * again under `ordering: 'latest'`. A job that was cancelled before the queue read it has freed the deduplication value `x`.
 */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { lettersOf, startWorker, textQueue } from '../integration/jobs/job-support.ts'
import { client, foldersWith, start, unpack } from './stored-nodes.ts'

describe.each(foldersWith('retries'))('stored in %s', (folder) => {
  it.each(['data directory', 'archive'])('retries and resumes the jobs from the %s', async (source) => {
    const stored = await unpack<Record<'failed' | 'dependent' | 'retried' | 'redriven', string>>(folder, 'retries')
    const ids = stored.contents
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    const node = await start(stored, source === 'archive' ? 2 : 1, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
    const tm = await client(`127.0.0.1:${node.port}`)
    if (source === 'archive') await tm.admin.archive.restoreCluster()
    const jobs = textQueue(tm, 'jobs')
    expect((await jobs.status(ids.failed)).stack).toContain('at chargeCard')
    expect(await jobs.status(ids.dependent)).toMatchObject({ state: 'failed', causedBy: ids.failed })

    const worker = startWorker(jobs, { ordering: 'latest', retry: { attempts: 2, backoff: 0 } }, ({ value, attempt }) => {
      if (value === 'retried' && attempt === 2) throw new Error('one attempt is left')
    })
    await jobs.retry(ids.failed)
    for (const [name, id] of Object.entries(ids)) expect(await jobs.result(id)).toBe(name.toUpperCase())
    expect(await jobs.result(await jobs.add('new', { dedupe: 'x' }))).toBe('NEW')
    expect(worker.started.sort()).toEqual(['dependent', 'failed', 'new', 'redriven', 'retried', 'retried'])
    await expect.poll(() => lettersOf(tm, 'jobs')).toEqual([])
  })
})
