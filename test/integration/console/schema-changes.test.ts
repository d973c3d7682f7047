/** The console registers and checks schemas, sets compatibility levels, and writes records with a schema. */
import { beforeAll, describe, expect, it } from 'vitest'
import { framePrefix } from '../../../schemas/framing.ts'
import { avroRecord, TestRegistry } from '../../support/registry.ts'
import { post } from '../http/http-support.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { open, shareConsole } from './console-support.ts'
import { faultsOf } from './visit.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology)
  beforeAll(async () => {
    await deployment().admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await deployment().untilInSync()
  })
  const look = topology === OPEN_NODE ? ({ colorScheme: 'dark', width: 390 } as const) : {}

  it('evolves a subject, and warns before it writes a record that does not match', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('orders', { partitions: 1 })
    expect((await post(cluster, '/console/encode', { topic: 'orders', value: 1 })).status).toBe(400)
    const page = await open(context, cluster, '#/schemas', look)
    const click = (name: string) => page.getByRole('button', { name: new RegExp(`^${name}( …)?$`) }).click()
    const fill = (name: string, text: string) => page.getByRole('dialog').getByRole('textbox', { name }).first().fill(text)
    const submit = (name: string) => click(name).then(() => page.getByRole('dialog').waitFor({ state: 'detached' }))
    await click('Register schema')
    await fill('Subject', 'orders-value')
    await fill('Definition', avroRecord('Order', 'a').schema)
    await submit('Register')
    await click('New version')
    await fill('Definition', avroRecord('Order', 'a', 'added').schema)
    await click('Check')
    await page.getByText(/Incompatible with orders-value.*added/).waitFor()
    expect(await faultsOf(page)).toEqual([])
    await submit('Cancel')
    await click('Set compatibility')
    await page.getByLabel('Level').selectOption('FORWARD')
    await submit('Save')
    await click('New version')
    await fill('Definition', avroRecord('Order', 'a', 'added').schema)
    await submit('Register')
    await page.getByLabel('Schema', { exact: true }).getByText('added').waitFor()

    await page.goto(cluster.url('/#/topics/orders'))
    for (const isCorrected of [true, false]) {
      await click('Write message')
      await page.getByText('orders-value (Avro, version 2)').waitFor()
      await fill('Value', '{"a":"x"}')
      await click('Write')
      await page.getByRole('alert').getByText('does not match version 2').waitFor()
      if (isCorrected) await fill('Value', '{"a": 1, "added": 2}')
      await submit(isCorrected ? 'Write' : 'Write anyway')
    }
    const { id } = await new TestRegistry(cluster.url(''), cluster.user?.headers).ok('GET /subjects/orders-value/versions/2')
    const values = await Array.fromAsync(cluster.tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ value }) => value)
    expect(values).toEqual([Buffer.of(...framePrefix(id), 2, 4), Buffer.from('{"a":"x"}')])
    if (!topology.isSecured) return

    const { token, headers } = await cluster.createUser('reader', [{ operation: 'read', subject: '*' }])
    expect((await post(cluster, '/console/encode', { topic: 'orders' }, headers)).status).toBe(403)
    const limited = await open(context, cluster, '#/schemas/orders-value', { token, expected: /status of 403/ })
    await limited.getByRole('button', { name: 'Check schema' }).waitFor()
    expect(await limited.getByRole('button', { name: /New version|Set compatibility/ }).count()).toBe(0)
  })
})
