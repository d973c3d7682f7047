/** A node of 0.4.0 cannot parse a comparison, so storing one must raise the feature level, which excludes such nodes. */
import { expect, it } from 'vitest'
import { post } from '../http/http-support.ts'
import { Deployment } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'

const TOPIC = 'orders'

const STORES: Readonly<Record<string, (cluster: Deployment, filter: string, name: string) => Promise<unknown>>> = {
  'a new route': ({ tm }, filter, name) => tm.admin.routes.create(name, { from: TOPIC, to: name, filter }),
  'a changed route': async ({ tm }, filter, name) => {
    await tm.admin.routes.create(name, { from: TOPIC, to: name })
    await tm.admin.routes.update(name, { filter })
  },
  'a new webhook': async ({ tm }, filter, name) =>
    tm.admin.push.create(name, { topic: TOPIC, url: (await Receiver.start()).url, filter: [filter] }),
  'a changed webhook': async ({ tm }, filter, name) => {
    await tm.admin.push.create(name, { topic: TOPIC, url: (await Receiver.start()).url })
    await tm.admin.push.update(name, { filter: [filter] })
  },
  'a worker': (cluster, filter, group) => post(cluster, `/queues/${TOPIC}/receive`, { group, filter }),
  'a changed queue': ({ tm }, filter, group) => tm.admin.queues.setFilter({ topic: TOPIC, group }, filter),
}

it.for(Object.entries(STORES))('%s raises the feature level only if its filter has a comparison', async ([, store]) => {
  const cluster = await Deployment.open({ settings: ALLOW_RECEIVERS })
  for (const topic of [TOPIC, 'equal', 'greater']) await cluster.createTopic(topic)
  await store(cluster, 'value=<a>*', 'equal')
  expect(await cluster.tm.admin.describeCluster()).toMatchObject({ featureLevel: 8 })
  await store(cluster, 'value.total>5', 'greater')
  expect(await cluster.tm.admin.describeCluster()).toMatchObject({ featureLevel: 9 })
})
