/** The worker process of `orders.test.ts`. It logs each call of a step, and its second release has one more step. */
import { appendFileSync } from 'node:fs'
import { connect, json, Reject, type StepContext, type Tidemark, topic, workflow } from '../../../client/index.ts'

export const Order = workflow('order', { result: 'string', events: { approved: json<boolean>() } })
export const Shipped = topic('shipped', { key: 'string', value: 'string' })

export function labelsOf(tm: Tidemark) {
  return tm.queue(topic('labels', { value: 'string' }), { group: 'printers', results: 'string' })
}

if (import.meta.main) {
  const { addresses, token, ca, log, release } = JSON.parse(process.argv[2] as string)
  const tm = await connect(addresses, { auth: { token }, tls: { ca } })
  const options = { concurrency: 50, lease: '3s', retry: { attempts: 100, backoff: 100 }, onError() {} } as const
  const labels = labelsOf(tm)
  void labels.work(({ value, offset }) => `${value} ${offset}`, options)
  await tm.workflow(Order).work(async (_, run) => {
    const note = (action: string, { idempotencyKey }: StepContext): void => appendFileSync(log, `${run.id} ${action} ${idempotencyKey}\n`)
    await run.step('charge', (step) => note('charge', step), { undo: (_result, step) => note('refund', step) })
    if (release === 2) await run.step('screen', () => {})
    const approval = await run.waitFor('approved', { timeout: '1d' })
    if (approval.timedOut || !approval.value) throw new Reject('not approved')
    const label = await run.call('label', labels, run.id)
    await run.send('announce', Shipped, { key: run.id, value: label })
    await run.sleep('pause', 200)
    await run.step('remind', (step) => note('remind', step))
    return label
  }, options)
}
