/** JSON keys and values keep their numbers, member order and duplicate members from the writer to every kind of reader. */
import { describe, expect, it } from 'vitest'
import { Receiver } from '../webhooks/push-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const MINE = '{"tenant":1541815603606036481,"sum":99999999999999.99,"2":[1.10,-0,1E+400],"1":0,"1":1,"__proto__":{"a":" b"}}'
const NEIGHBOUR = '{"tenant":1541815603606036482}'

function post(cluster: Deployment, path: string, body: string, type = 'application/json'): Promise<Response> {
  return cluster.fetch(path, { method: 'POST', headers: { 'content-type': type }, body })
}

async function firstEvent(response: Response): Promise<string> {
  let text = ''
  for await (const chunk of response.body ?? []) {
    text += Buffer.from(chunk).toString()
    if (/^data: .*\n/m.test(text)) break
  }
  return text
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('stores, returns and filters JSON without changing it', async () => {
    const cluster = await deploy({ settings: { pushAllow: ['127.0.0.1'] } })
    await cluster.createTopic('orders', { partitions: 1 })
    const receiver = await Receiver.start()
    const filter = ['value.tenant=1541815603606036481']
    await cluster.tm.admin.push.create('mine', { topic: 'orders', url: receiver.url, filter })

    const path = '/topics/orders/records'
    const record = `{ "key": 9007199254740993, "v\\u0061lue": ${MINE.replaceAll(',', ' ,\t')} }`
    expect((await post(cluster, path, record)).status).toBe(200)
    expect((await post(cluster, path, `{"records": [{"key": [ 1.0, "\\u00e4" ], "value": ${NEIGHBOUR}}, ${record}]}`)).status).toBe(200)
    expect((await post(cluster, path, `{"value":0.10}\r\n${record}\n`, 'application/x-ndjson')).status).toBe(200)

    const stored: string[][] = []
    for await (const { key, value } of cluster.tm.consumer('orders', { start: 'earliest' }))
      if (stored.push([String(key), String(value)]) === 5) break
    const mine = ['9007199254740993', MINE]
    expect(stored).toEqual([mine, ['[1.0,"ä"]', NEIGHBOUR], mine, ['null', '0.10'], mine])

    const expected = `"key":"9007199254740993","headers":{},"value":${MINE}}`
    expect(await (await cluster.fetch(path)).text()).toContain(expected)
    expect(await firstEvent(await cluster.fetch(`${path}?from=0`, { headers: { accept: 'text/event-stream' } }))).toContain(expected)
    expect(await (await post(cluster, '/queues/orders/receive', '{"group":"workers","wait":"20s"}')).text()).toContain(expected)

    await expect.poll(() => cluster.tm.admin.push.describe('mine')).toMatchObject({ delivered: 3, passedOver: 2 })
    expect(new Set(receiver.bodies)).toEqual(new Set([MINE]))
  })

  it('limits the number of values and the nesting depth, but not the punctuation in strings', async () => {
    const cluster = await deploy()
    await cluster.createTopic('orders', { partitions: 1 })
    const write = async (value: string, type?: string): Promise<unknown[]> => {
      const response = await post(cluster, '/topics/orders/records', `{"value":${value}}`, type)
      return [response.status, ((await response.json()) as { message?: string }).message]
    }
    const nested = (depth: number): string => '['.repeat(depth) + ']'.repeat(depth)
    const zeros = (count: number): string => `[${'0,'.repeat(count - 1)}0]`
    expect(await write(JSON.stringify(',{['.repeat(200_000)))).toEqual([200, undefined])
    // The record object and the array also count towards the limit of 500,000 values.
    expect(await write(zeros(499_998))).toEqual([200, undefined])
    expect(await write(zeros(499_999))).toEqual([413, 'the JSON has more than 500000 values'])
    expect(await write(nested(999))).toEqual([200, undefined])
    const tooDeep = [400, 'the JSON is nested 1001 levels deep, at most 1000 are allowed']
    expect(await write(nested(1000))).toEqual(tooDeep)
    expect(await write(nested(1000), 'application/x-ndjson')).toEqual(tooDeep)
    expect((await post(cluster, '/queues/orders/ack', `{"receipt":${nested(100_000)}}`)).status).toBe(400)
  })
})
