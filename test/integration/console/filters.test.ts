/** Record filters in the message browser and its live view. */
import { afterEach, expect, it } from 'vitest'
import { FILTER_CASES, INVALID_FILTERS } from '../../support/filter-cases.ts'
import { createCasesTopic, namesAt, TOPIC } from '../filters/filter-support.ts'
import { OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { deployConsole, open, valuesOn } from './console-support.ts'
import { closePages, faultsOf } from './visit.ts'

// Close the pages before their nodes stop, so that they log no failed requests.
afterEach(closePages)

it('selects the records of the shared cases, and shows the error of an invalid filter', async (context) => {
  const cluster = await deployConsole(OPEN_NODE)
  await createCasesTopic(cluster)
  const page = await open(context, cluster, `#/topics/${TOPIC}`, { expected: /status of 400/ })
  const apply = (filter: readonly string[]): Promise<unknown> =>
    page.goto(cluster.url(`/#/topics/${TOPIC}?live=off&${new URLSearchParams(filter.map((condition) => ['filter', condition]))}`))
  const listed = async (): Promise<unknown> => {
    const places = await page.locator('.messages[aria-busy=false] .where').allTextContents()
    return namesAt(places.map((place) => ({ partition: Number(place.split(':')[0]), offset: Number(place.split(':')[1]) })))
  }
  for (const { filter, matches } of FILTER_CASES) {
    await apply(filter)
    await expect.poll(listed, { message: filter.join(' '), interval: 10 }).toEqual(matches)
    if (matches.length === 0) await page.getByText('No message matches the filter.').waitFor()
  }
  await apply(['value.city=Berlin'])
  await page.getByText('Messages skipped because their values are not JSON: 3').waitFor()
  for (const { filter, error } of INVALID_FILTERS.slice(-2)) {
    await apply(filter)
    await page.getByRole('alert').filter({ hasText: error }).waitFor()
  }
})

it('filters the list in both directions and the live view, and keeps the conditions in the URL', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  await cluster.createTopic('orders', { partitions: 2 })
  const producer = (await cluster.connect()).producer()
  const startMs = Date.now() - 100_000
  // Only partition 0 has matches. The list must not wait for one in partition 1.
  const recordOf = (at: number) => ({ key: at % 50 === 0 ? 'a&b' : 'other', value: `${at}`, partition: at % 2, timestamp: startMs + at })
  await producer.send(
    'orders',
    Array.from({ length: 4000 }, (_, at) => recordOf(at)),
  )
  const numbered = (from: number, count: number, step: number): string[] => Array.from({ length: count }, (_, at) => `${from + at * step}`)
  const page = await open(context, cluster, '#/topics/orders')
  const enter = async (number: number, condition: string): Promise<void> => {
    await page.getByLabel(`Filter condition ${number}`).fill(condition)
    await page.keyboard.press('Enter')
  }
  await enter(1, 'key=a&b')
  await enter(2, 'key=live')
  await page.waitForURL(/\?filter=key%3Da%26b&filter=key%3Dlive$/)
  await page.reload()
  await expect.poll(() => valuesOn(page)).toEqual(numbered(3950, 50, -50))
  await page.getByRole('button', { name: 'Continue search' }).click()
  await expect.poll(() => valuesOn(page)).toEqual(numbered(3950, 80, -50))
  await producer.send('orders', [recordOf(4001), { key: 'live', value: 'new', partition: 1 }])
  await expect.poll(() => valuesOn(page)).toEqual(['new', ...numbered(3950, 80, -50)])
  expect(await faultsOf(page, ['label', 'label-title-only'])).toEqual([])

  await page.getByLabel('Order').selectOption('earliest')
  await expect.poll(() => valuesOn(page)).toEqual(numbered(0, 50, 50))
  await page.getByRole('searchbox').fill('95')
  await expect.poll(() => valuesOn(page)).toEqual(numbered(950, 4, 1000))
  await page.getByRole('searchbox').fill('')
  await enter(1, '')
  await expect.poll(() => valuesOn(page)).toEqual(['new'])
  expect(await page.getByLabel('Filter condition 1').inputValue()).toBe('key=live')
})
