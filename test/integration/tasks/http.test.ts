/** Results, progress and cancellation of jobs over HTTP. */
import { describe, expect, it } from 'vitest'
import { RESULT_BYTES_MAX } from '../../../protocol/jobs/job-results.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { newQueue, shareCluster } from './support.ts'
import { NEVER } from '../../support/timeouts.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const cluster = shareCluster(topology)

  async function httpQueue(jobCount: number) {
    const made = await newQueue(cluster())
    const post = (action: string, body: object | string) =>
      cluster().fetch(`/queues/${made.topic}/${action}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: typeof body === 'string' ? body : JSON.stringify(body),
      })
    const get = (action: string, offset: number | string, wait = '0') =>
      cluster().fetch(`/queues/${made.topic}/${action}?group=g&partition=0&offset=${offset}&wait=${wait}`)
    for (let at = 0; at < jobCount; at++) await made.send(`${at}`)
    const received = await post('receive', { group: 'g', max: jobCount, wait: '30s', results: true })
    const { jobs } = (await received.json()) as { jobs: { receipt: string }[] }
    return { ...made, post, get, receipts: jobs.map(({ receipt }) => receipt) }
  }

  const answer = async (response: Promise<Response>) => [(await response).status, (await (await response).text()).trim()]
  const errorOf = async (response: Promise<Response>) => [
    (await response).status,
    ((await (await response).json()) as { code: string }).code,
  ]

  it('returns progress and results exactly as the worker sent them', async () => {
    const { post, get, receipts, queue } = await httpQueue(3)
    const exact = '{"id":12345678901234567890,"price":19.90}'
    expect(await answer(post('progress', `{"receipt":"${receipts[0]}","progress":${exact}}`))).toEqual([200, '{"settled":1}'])
    expect(await answer(get('result', 0))).toEqual([202, `{"state":"running","attempts":1,"progress":${exact}}`])
    const waiting = get('result', 0, NEVER)
    await post('ack', `{"receipt":"${receipts[0]}","result":${exact}}`)
    expect(await answer(waiting)).toEqual([200, exact])
    expect((await waiting).headers.get('content-type')).toBe('application/json')
    expect(await (await get('status', 0)).text()).toContain(`"result":${exact}`)
    expect(await queue.result({ partition: 0, offset: 0 })).toMatchObject({ price: 19.9 })

    await post('ack', { receipt: receipts[1], resultBase64: '/wA=' })
    const binary = await get('result', 1)
    expect([binary.headers.get('content-type'), [...(await binary.bytes())]]).toEqual(['application/octet-stream', [255, 0]])
    expect(await (await get('status', 1)).json()).toMatchObject({ state: 'completed', resultBase64: '/wA=' })
    await post('ack', { receipt: receipts[2], result: null })
    expect(await answer(get('result', 2))).toEqual([204, ''])
  })

  it('cancels a job, and reports failed, cancelled and expired jobs as errors', async () => {
    const { post, get, receipts, resultsTopic, archivedCount } = await httpQueue(2)
    expect(await (await post('cancel', { group: 'g', partition: 0, offset: 0 })).json()).toMatchObject({ state: 'cancelled' })
    expect(await errorOf(post('extend', { receipt: receipts[0], lease: '1m' }))).toEqual([409, 'JOB_CANCELLED'])
    expect(await errorOf(post('ack', { receipt: receipts[0], result: 'late' }))).toEqual([409, 'JOB_CANCELLED'])
    expect(await errorOf(get('result', 0))).toEqual([409, 'JOB_CANCELLED'])
    await post('reject', { receipt: receipts[1], reason: 'bad input' })
    expect(await errorOf(get('result', 1))).toEqual([409, 'JOB_FAILED'])
    expect(await (await post('cancel', { group: 'g', partition: 0, offset: 1 })).json()).toMatchObject({
      state: 'failed',
      reason: 'bad input',
    })
    await expect.poll(archivedCount).toBe(2)
    await cluster().admin.admin.deleteRecords(resultsTopic, 0, 2n)
    await expect.poll(() => errorOf(get('result', 1))).toEqual([410, 'RESULT_EXPIRED'])
  })

  it('refuses invalid requests, and the job stays leased', async () => {
    const { post, get, receipts, topic } = await httpQueue(2)
    const [receipt] = receipts
    expect(await errorOf(post('ack', { receipt, result: 'x'.repeat(RESULT_BYTES_MAX + 1) }))).toEqual([413, 'RESULT_TOO_LARGE'])
    expect(await errorOf(post('progress', { receipt, progress: 'x'.repeat(5000) }))).toEqual([413, 'RESULT_TOO_LARGE'])
    expect(await errorOf(get('status', 2))).toEqual([404, 'UNKNOWN_JOB'])
    const invalid = [
      post('ack', { receipts, result: 1 }),
      post('progress', { receipt }),
      post('cancel', { group: 'g', partition: 0, offset: 0.5 }),
      get('status', '-1'),
      cluster().fetch(`/queues/${topic}/status?group=g`),
    ]
    for (const response of invalid) expect(await errorOf(response)).toEqual([400, 'INVALID_REQUEST'])
    expect(await answer(post('ack', { receipt, result: '\u0001'.repeat(RESULT_BYTES_MAX) }))).toEqual([200, '{"settled":1}'])
  })
})
