/** The complete purge of a queue whose topic also has a webhook. */
import { expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import type { StartOptions } from '../../../broker/node/server.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe, webhookOn } from './push-support.ts'

it.for(TOPOLOGIES)('keeps the delayed records of a webhook that has never run ($name)', async ({ deploy }) => {
  const started = Promise.withResolvers<Broker>()
  const start: StartOptions = { testClock: { offsetMs: 0, offsetAt: () => 0, attach: started.resolve } }
  const cluster = await deploy({ settings: ALLOW_RECEIVERS, start })
  const { view, controller, catchUp } = await started.promise
  const template = await webhookOn(cluster)
  await subscribe(template, (await Receiver.start()).url)
  const { name, topic } = await webhookOn(cluster, 'unread', 'unstarted')
  await catchUp.sync()
  // No node can parse this filter, so the webhook does not start and has no queue state.
  const after = { ...(view.image.pushes.get(template.name) ?? expect.fail()), name, topic, filter: ['unsupported'] }
  await controller.send('alterPush', { name, before: undefined, after })
  await cluster.tm.producer().send(topic, { value: 'later', delay: '1h' })
  expect(await cluster.tm.admin.queues.purgeCompletely({ topic, group: 'other' })).toMatchObject({ delayedCancelled: 0, delayedKept: 1 })
})
