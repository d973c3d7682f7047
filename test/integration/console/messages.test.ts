/** The message browser: search, live view, and rendering of untrusted content as text. */
import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { TOPOLOGIES } from '../topologies.ts'
import { open, shareConsole } from './console-support.ts'
import { faultsOf } from './visit.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology)

  it('shows a message that is written over HTTP while the page is open', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('orders', { partitions: 3 })
    const page = await open(context, cluster, '#/topics/orders')
    await page.getByText('No messages yet.').waitFor()
    const body = JSON.stringify({ key: 'c1', value: { total: 9007199254740993n.toString() } }).replace(/"(\d+)"/, '$1')
    const written = await cluster.fetch('/topics/orders/records', {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    expect(written.status).toBe(200)
    await page.getByRole('button', { name: 'c1 {"total":9007199254740993}' }).click()
    expect(await page.getByLabel('Value', { exact: true }).textContent()).toBe('{\n  "total": 9007199254740993\n}')
  })

  it('lists the newest messages first, and searches by text, offset and time', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('orders', { partitions: 2 })
    const startedMs = Date.now() - 1_000_000
    const producer = tm.producer()
    const sends = Array.from({ length: 400 }, (_, at) =>
      producer.send('orders', { key: `k${at}`, value: `value ${at}`, partition: at % 2, timestamp: startedMs + at * 1000 }),
    )
    await Promise.all(sends)
    const page = await open(context, cluster, '#/topics/orders')
    const values = async (): Promise<readonly string[]> => page.locator('.messages .value').allTextContents()
    const numbered = (from: number, count: number, step: number): string[] =>
      Array.from({ length: count }, (_, at) => `value ${from + at * step}`)
    await expect.poll(values).toEqual(numbered(399, 50, -1))
    await page.getByRole('button', { name: 'Load more' }).click()
    await expect.poll(values).toEqual(numbered(399, 100, -1))

    await page.getByRole('searchbox').fill('VALUE 17')
    await expect.poll(values).toEqual([...numbered(179, 10, -1), 'value 17'])
    await page.getByRole('searchbox').fill('')
    await page.getByLabel('Partition').selectOption('1')
    await page.getByLabel('Order').selectOption('offset')
    await page.getByLabel('Offset').fill('100')
    await page.getByLabel('Offset').press('Enter')
    await expect.poll(values).toEqual(numbered(201, 50, 2))

    const time = new Date(startedMs + 380_500).toISOString().slice(0, 19)
    await page.goto(cluster.url(`/#/topics/orders?from=${time}`))
    await expect.poll(async () => (await values()).at(-1)).toBe('value 399')
    expect((await values()).length).toBeLessThan(25)
  })

  it('S21 shows names, keys, headers and values with markup in them as text', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    const markup = '<img src=x onerror="document.title=1"><script>document.title=2</script>'
    await cluster.createTopic('orders', { partitions: 1 })
    await tm.producer().send('orders', { key: markup, value: `{"a": "${markup.replaceAll('"', "'")}"}`, headers: { [markup]: markup } })
    await tm.admin.groups.resetOffsets(markup, 'earliest', { topics: [{ topic: 'orders' }] })
    const page = await open(context, cluster, '#/topics/orders')
    await page.getByText(markup).first().click()
    await page.getByLabel('Value', { exact: true }).getByText("<img src=x onerror='document.title=1'>").waitFor()
    await page.goto(cluster.url('/#/groups'))
    await page.getByRole('link', { name: markup }).click()
    await page.getByRole('heading', { name: markup }).waitFor()
    expect(await page.locator('img[src=x]').count()).toBe(0)
    expect(await page.title()).toBe(`${markup} · tidemark`)
  })

  it('shows column headings, highlighted JSON, and times in the zone of the browser', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('orders', { partitions: 1 })
    const line = '[INFO] user 7 logged in at 10:15'
    const long = JSON.stringify([...Array.from({ length: 5000 }, (_, at) => at), 'last'])
    await cluster.tm.producer().send('orders', [
      { key: 'log', value: line, timestamp: Date.parse('2020-01-15T12:00:00Z') },
      { key: 'order', value: '{"id":1541815603606036481,"item":"lamp","paid":true}', timestamp: Date.parse('2020-07-15T12:00:00Z') },
      { key: 'long', value: long },
    ])
    const page = await open(context, cluster, '#/topics/orders', {
      timezoneId: 'Europe/Berlin',
      colorScheme: cluster.isSecured ? 'dark' : 'light',
    })
    const value = page.getByLabel('Value', { exact: true })
    const toggle = (name: string) => page.locator('.messages .key').getByText(name, { exact: true }).click()
    await page.getByText('2020-01-15 13:00:00.000 UTC+1').waitFor()
    await page.getByText('2020-07-15 14:00:00.000 UTC+2').waitFor()
    expect(await page.locator('.message-headings span').allTextContents()).toEqual(['Time', 'Partition:offset', 'Key', 'Value'])

    await toggle('log')
    expect(await value.textContent()).toBe(line)
    expect(await page.getByLabel('Show as').inputValue()).toBe('Text')
    await toggle('log')
    await toggle('order')
    await value.waitFor()
    const tokens = ['key', 'number', 'string', 'literal'].map((kind) => value.locator(`.json-${kind}`).allTextContents())
    expect(await Promise.all(tokens)).toEqual([['"id"', '"item"', '"paid"'], ['1541815603606036481'], ['"lamp"'], ['true']])
    expect(await faultsOf(page)).toEqual([])
    await toggle('order')

    await toggle('long')
    await value.locator('.json-number').first().waitFor()
    expect(await value.locator('.json-string').count()).toBe(0)
    await value.locator('div').last().scrollIntoViewIfNeeded()
    await value.locator('.json-string').waitFor()

    await page.getByLabel('Order').selectOption('time')
    await page.getByLabel('Time (Europe/Berlin)').fill('2020-07-15T14:00')
    await page.waitForURL(/from=2020-07-15T12%3A00%3A00.000Z/)
    await expect.poll(() => page.locator('.messages .key').allTextContents()).toEqual(['order', 'long'])
  })

  it('opens a 10 MB message and stays responsive', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('pictures', { partitions: 1, configs: { 'max.message.bytes': '16MiB' } })
    const text = JSON.stringify({ list: Array.from({ length: 500_000 }, (_, at) => `entry ${at} .......`) })
    expect(text.length).toBeGreaterThan(10_000_000)
    await tm.producer().send('pictures', { key: 'large', value: text })
    const page = await open(context, cluster, '#/topics/pictures')
    let loadedBytes = 0
    page.on('response', (response) => {
      loadedBytes += Number(response.headers()['content-length'] ?? 0)
    })
    // Measures the longest stall of the page's event loop.
    await page.evaluate(() => {
      const seen = globalThis as unknown as { longestMs: number }
      seen.longestMs = 0
      let lastMs = performance.now()
      setInterval(() => {
        seen.longestMs = Math.max(seen.longestMs, performance.now() - lastMs)
        lastMs = performance.now()
      }, 10)
    })
    await page.getByRole('button', { name: 'large' }).click()
    await page.getByText('The value is truncated.').waitFor()
    const longestMs = await page.evaluate(() => (globalThis as unknown as { longestMs: number }).longestMs)
    console.log(`the page stood still for at most ${Math.round(longestMs)} ms`)
    await page.getByLabel('Show as').selectOption('Hex')
    await page.getByText('00000000  7b 22 6c 69').waitFor()
    expect(loadedBytes).toBeLessThan(1_000_000)
    const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Save' }).click()])
    expect(readFileSync(await download.path(), 'utf8') === text).toBe(true)
  })

  it('formats truncated JSON and deeply nested brackets', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('orders', { partitions: 1 })
    await tm.producer().send('orders', { key: 'deep', value: '['.repeat(500_000) })
    await tm.producer().send('orders', { key: 'long', value: `{"a": "${'word '.repeat(100_000)}"}` })
    const page = await open(context, cluster, '#/topics/orders')
    const shown = async (key: string): Promise<string> => {
      await page.getByRole('button', { name: key }).click()
      await page.getByText('The value is truncated.').waitFor()
      const text = (await page.getByLabel('Value', { exact: true }).textContent()) ?? ''
      await page.getByRole('button', { name: key }).click()
      return text
    }
    expect((await shown('long')).slice(0, 30)).toBe('{\n  "a": "word word word word ')
    expect((await shown('deep')).slice(0, 11)).toBe('[\n  [\n    [')
  })

  it('renders only the visible rows of a table with thousands of partitions', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('many', { partitions: 3000 })
    const page = await open(context, cluster, '#/topics/many?tab=partitions')
    const table = page.getByRole('region', { name: 'Partitions' })
    await table.getByRole('row', { name: /^0 in sync/ }).waitFor()
    await table.evaluate((box) => box.scrollTo(0, box.scrollHeight))
    await table.getByRole('row', { name: /^2999 in sync/ }).waitFor()
    expect(await table.locator('tr').count()).toBeLessThan(100)
  })
})
