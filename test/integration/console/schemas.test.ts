/** The schema registry in the console, and the decoding of records that have a schema. */
import { beforeAll, describe, expect, it } from 'vitest'
import { framePrefix } from '../../../schemas/framing.ts'
import { avroRecord, avroWrapper, TestRegistry } from '../../support/registry.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { open, shareConsole, valuesOn } from './console-support.ts'
import { faultsOf } from './visit.ts'

const HTML = '<img src=x>'
const FIELDS = ['a', 'b', 'c', 'd', 'e', 'f']

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology)
  beforeAll(() => deployment().admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }]))
  const registry = (): TestRegistry => new TestRegistry(deployment().url(''), deployment().user?.headers)
  const look = topology === OPEN_NODE ? ({ colorScheme: 'dark', width: 390 } as const) : {}

  it('shows subjects, versions, references and differences as text', async (context) => {
    const subject = `shop/${HTML}?`
    await registry().register('Item', avroRecord('Item', ...FIELDS))
    await registry().register('Item', avroRecord('Item', ...FIELDS, { name: 'note', type: 'string', default: HTML }))
    for (const version of [1, 2]) await registry().register(encodeURIComponent(subject), avroWrapper('Cart', 'Item', version))
    const page = await open(context, deployment(), '#/schemas?q=SHOP', look)
    await page.getByText('1 subject').waitFor()
    expect(await faultsOf(page)).toEqual([])
    await page.getByRole('link', { name: subject }).click()
    await page.getByText('BACKWARD').waitFor()
    expect(await page.getByLabel('Schema', { exact: true }).textContent()).toContain('"name": "Cart"')
    expect(await faultsOf(page)).toEqual([])
    await page.getByLabel('Compare with').selectOption('1')
    expect(await page.getByRole('deletion').textContent()).toBe('- reference Item: Item, version 1\n')
    await page.getByLabel('Compare with').selectOption('none')
    await page.getByRole('link', { name: 'Item' }).click()
    await page.getByRole('heading', { name: 'Item' }).waitFor()
    await page.getByLabel('Compare with').selectOption('1')
    expect(await page.getByRole('insertion').textContent()).toContain(`"default": "${HTML}"`)
    await page.getByText('unchanged lines').waitFor()
    expect(await faultsOf(page)).toEqual([])
    await page.goto(deployment().url('/#/schemas/missing'))
    await page.getByRole('alert').getByText('UNKNOWN_SCHEMA').waitFor()
  })

  it('decodes messages, jobs, dead letters and delayed records without rounding', async (context) => {
    const cluster = deployment()
    const keyId = await registry().register('orders-key', { schema: '"string"' })
    const id = await registry().register('orders-value', avroRecord('Order', { name: 'total', type: 'long' }))
    const key = Buffer.concat([framePrefix(keyId), Buffer.of(2 * HTML.length), Buffer.from(HTML)])
    const payload = Buffer.from('feffffffffffffffff01', 'hex')
    const [value, json] = [Buffer.concat([framePrefix(id), payload]), '{"total":9223372036854775807}']
    await cluster.createTopic('orders', { partitions: 1 })
    const producer = cluster.tm.producer()
    await producer.send('orders', { key, value })
    await producer.send('orders', { key, value: payload, headers: { __value_schema_id: framePrefix(id) } })
    await producer.send('orders', { value: framePrefix(255) })
    await producer.send('orders', { key, value, delay: '1h' })
    for await (const job of cluster.tm.queue('orders', { group: 'g' }).receive({ max: 1 })) {
      await job.reject('too late')
      break
    }
    const page = await open(context, cluster, '#/topics/orders', look)
    await page.getByRole('button', { name: json }).first().click()
    expect(await valuesOn(page)).toEqual(['0x00000000ff…', json, json])
    await page.getByText(`Avro, schema ${id}`).waitFor()
    await page.getByText('"total": 9223372036854775807').waitFor()
    expect(await faultsOf(page)).toEqual([])
    await page.getByLabel('Show the stored bytes').check()
    await page.getByText('fe ff ff').waitFor()
    await page.getByText('0x00000000ff').click()
    await page.getByText('Not decoded with schema 255').waitFor()
    for (const [hash, table, cell] of [
      ['queues/orders/g', 'Next jobs', `#${id} ${json}`],
      ['queues/orders/g?tab=dead', 'Dead letters', `#${keyId} "${HTML}"`],
      ['topics/orders?tab=delayed', 'Delayed records', `#${id} ${json}`],
    ] as const) {
      await page.goto(cluster.url(`/#/${hash}`))
      await page.getByRole('region', { name: table }).getByText(cell).last().waitFor()
    }
  })

  it('decodes only valid requests of users who may read the topic and the subject', async () => {
    const cluster = deployment()
    const id = await registry().register('secret', { schema: '"int"' })
    const field = { bytes: Buffer.concat([framePrefix(id), Buffer.of(2)]).toString('base64') }
    const decode = async (fields: unknown, user = cluster.user, topic = 'orders') => {
      const headers = { ...user?.headers, 'content-type': 'application/json' }
      return (await fetch(cluster.url('/console/decode'), { method: 'POST', headers, body: JSON.stringify({ topic, fields }) })).json()
    }
    expect(await decode([{ bytes: '' }, field])).toEqual({ results: [{}, { schema: { id, type: 'AVRO' }, text: '1' }] })
    for (const fields of [1, [null]]) expect(await decode(fields)).toMatchObject({ code: 'INVALID_REQUEST' })
    expect(await decode(Array(201).fill(field))).toMatchObject({ code: 'LIMIT_EXCEEDED' })
    if (!cluster.isSecured) return
    const reader = await cluster.createUser('reader', [{ operation: 'read', topic: 'orders' }])
    expect(await decode([field], reader, 'other')).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    expect(await decode([field], reader)).toMatchObject({ results: [{ schema: { error: { code: 'SUBJECT_AUTHORIZATION_FAILED' } } }] })
  })

  if (topology !== OPEN_NODE) return

  it('scrolls and searches 100,000 subjects', async (context) => {
    const page = await open(context, deployment(), '#/routes')
    const body = JSON.stringify(Array.from({ length: 100_000 }, (_, at) => `topic-${at}-value`))
    await page.route('**/CallRegistry', (route) => route.fulfill({ json: { status: 200, body } }))
    await page.getByRole('link', { name: 'Schemas' }).click()
    await page.getByText('100,000 subjects').waitFor()
    const table = page.getByRole('region', { name: 'Subjects' })
    // Unlike `press`, this waits until the table has been drawn.
    await table.hover()
    await table.press('End')
    await page.getByRole('link', { name: 'topic-99999-value' }).waitFor()
    expect(await page.getByRole('row').count()).toBeLessThan(100)
    await page.getByLabel('Find a subject').fill('-54321-')
    await page.getByRole('link', { name: 'topic-54321-value' }).waitFor()
  })
})
