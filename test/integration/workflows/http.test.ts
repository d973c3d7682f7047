/** The HTTP routes of workflows. */
import { describe, expect, it } from 'vitest'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { deploy, fail, flowOf, untilState } from './support.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const shared = shareCluster(topology.deploy)
  const request = async (path: string, body?: string): Promise<string> => {
    const init = body === undefined ? {} : { method: 'POST', headers: { 'content-type': 'application/json' }, body }
    const response = await shared().fetch(`/workflows/${path}`, init)
    return `${response.status} ${(await response.text()).trim()}`
  }

  it('starts, signals, describes, retries and cancels runs, and keeps the digits of numbers', async () => {
    let isRepaired = false
    const { flow } = deploy(shared().tm, 'order', async (input: { id: unknown }, run) => {
      const { value } = await run.waitFor('go')
      return run.step('ship', () => (isRepaired ? [input.id, value] : fail('no stock')))
    })
    await untilState(flow, await flow.start({}, { id: 'first' }), 'suspended')
    expect(await request('order/start', '{"id":"a/1", "input": {"id": 12345678901234567890, "price": 1.10}}')).toBe('200 {"id":"a/1"}')
    expect(await request('order/result?id=a/1&wait=20ms')).toMatch(/^202 .*"input":\{"id":12345678901234567890,"price":1.10\}\}$/)
    for (const value of ['"yes"', '"no"']) await request('order/signal', `{"id":"a/1","event":"go","value":${value},"dedupe":"once"}`)
    expect(await request('order/result?id=a/1&wait=20s')).toMatch(/^409 .*"JOB_FAILED".*step ship failed: no stock/)
    expect(await request('order/runs?state=failed&state=cancelled')).toMatch(/^200 \{"runs":\[\{"id":"a\/1","state":"failed"[^{]*\}\]\}$/)
    isRepaired = true
    expect(await request('order/retry', '{"id":"a/1"}')).toBe('200 {"applied":true}')
    expect(await request('order/result?id=a/1&wait=20s')).toBe('200 [12345678901234567890,"yes"]')
    const { steps } = JSON.parse((await request('order/history?id=a/1')).slice(4))
    expect(steps.map(({ kind, state }: Record<string, string>) => `${kind} ${state}`).slice(2)).toEqual([
      'step failed',
      'retry completed',
      'step completed',
    ])
    expect(await request('order/cancel', '{"id":"a/1"}')).toBe('200 {"applied":false}')
    expect(await request('order/cancel', '{"id":"first"}')).toBe('200 {"applied":true}')
    await request('order/signal', '{"id":"b","event":"go","start":{"input":{"id":7}}}')
    expect(await request('order/result?id=b&wait=20s')).toBe('200 [7,null]')
    const { next } = JSON.parse((await request('order/runs?limit=2')).slice(4))
    expect(await request(`order/runs?cursor=${next}`)).toMatch(/^200 \{"runs":\[\{"id":"first","state":"cancelled"[^{]*\}\]\}$/)
    expect(await request('order/signal', '{"id":"c","event":"og","start":{}}')).toMatch(
      /^400 .*has no event og; its workers declare go, stop/,
    )
  })

  it.each([
    ['other/start', '{}', /^404 .*no workflow named other/],
    ['checked/start', '{"id":""}', /^400 .*expected a text of 1 to 256 bytes/],
    ['checked/start', '{"value":1}', /^400 .*unknown field \\"value\\"/],
    ['checked/start', `{"input":"${'x'.repeat(1024 * 1024)}"}`, /^413 .*1 MiB per value/],
    ['checked/signal', '{"id":"a"}', /^400 .*event is of type undefined/],
    ['checked/signal', '{"id":"b","event":"go","start":1}', /^400 .*start must be an object/],
    ['checked/signal', '{"id":"b","event":"go"}', /^404 .*UNKNOWN_RUN/],
    ['checked/status?id=b', undefined, /^404 .*UNKNOWN_RUN/],
    ['checked/output?id=b', undefined, /^404 .*UNKNOWN_RUN/],
    ['checked/runs?state=done', undefined, /^400 .*no state is named/],
    ['checked/runs?cursor=x', undefined, /^400 .*the cursor is not one/],
    ['a%20b/runs', undefined, /^400 .*the workflow name/],
  ])('refuses %s (%#)', async (path, body, refusal) => {
    const flow = flowOf(shared().tm, 'checked')
    await flow.start(null, { id: 'a' })
    expect(await request(path, body)).toMatch(refusal)
    expect(await Array.fromAsync(flow.list())).toHaveLength(1)
  })
})
