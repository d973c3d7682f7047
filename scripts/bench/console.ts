/**
 * Benchmarks the web console in a real browser: load time, responsiveness, and the CPU time that it costs the node.
 *
 *   node scripts/run.mjs scripts/bench/console.ts             all measurements; takes three minutes and needs an idle machine
 *   node scripts/run.mjs scripts/bench/console.ts opening     one measurement: opening, cost, message or table
 */
import type { Page } from 'playwright-core'
import type { Tidemark } from '../../client/index.ts'
import { openBrowser } from '../../test/support/browser.ts'
import { flagsOf, knownOf } from '../flags.ts'
import type { NodeProcess } from '../../test/support/node-process.ts'
import { cpuPercent, differenceResult, measured, median, type Result, settled, withinBudget, withNode } from './harness.ts'
import { beginReport, line } from './report.ts'

const RUNS = 7
const MANY = 10_000
/** The longest UI freeze that a user does not notice. */
const FELT_MS = 50

type NewPage = () => Promise<Page>

const MEASUREMENTS: Readonly<Record<string, (node: NodeProcess, newPage: NewPage, tm: Tidemark) => Promise<Result>>> = {
  opening,
  cost,
  message,
  table,
}

const { positionals } = flagsOf({ options: {}, allowPositionals: true })
const all = Object.keys(MEASUREMENTS)
const names = positionals.length === 0 ? all : knownOf('measurement', positionals, all)
console.log(`${beginReport().heading}\n`)
await withNode(async (tm, node) => {
  await using browser = await openBrowser()
  if (browser === undefined) throw new Error('this needs Chromium or Chrome on the PATH')
  await tm.admin.createTopic('orders', { partitions: 3 })
  await tm.producer().send('orders', { key: 'c1', value: 'first' })
  const newPage = async (): Promise<Page> => (await browser.newContext({ viewport: { width: 1280, height: 800 } })).newPage()
  // Load the page once before measuring, because in a git clone the first request triggers a build of the console.
  const first = await newPage()
  await first.goto(address(node))
  await first.context().close()
  for (const name of names) {
    const result = await MEASUREMENTS[name]?.(node, newPage, tm)
    if (result !== undefined) console.log(line(result))
  }
})

function address(node: NodeProcess, hash = ''): string {
  return `http://${node.address}/${hash}`
}

/** Measures the time from the start of navigation until the console is usable. Each run starts with an empty browser cache. */
async function opening(node: NodeProcess, newPage: NewPage): Promise<Result> {
  const open = async (): Promise<number> => {
    const page = await newPage()
    await page.addInitScript(() => {
      new MutationObserver((_, observer) => {
        if (document.querySelector('.verdict') === null) return
        observer.disconnect()
        requestAnimationFrame(() => performance.mark('usable'))
      }).observe(document, { childList: true, subtree: true })
    })
    await page.goto(address(node))
    await page.getByText('Everything is fine').waitFor()
    const ms = await page.evaluate(() => performance.getEntriesByName('usable')[0]?.startTime)
    await page.context().close()
    return ms ?? Number.NaN
  }
  return withinBudget({ name: 'opened and ready to use', ...(await measured(RUNS, open)), baseline: 500, unit: 'ms' })
}

/** Measures the additional CPU usage of the node while the overview page is open. */
async function cost(node: NodeProcess, newPage: NewPage): Promise<Result> {
  await settled()
  const without: number[] = []
  const beside = await measured(RUNS, async () => {
    without.push(...(await cpuPercent(node.pid)))
    const page = await newPage()
    await page.goto(address(node))
    await settled()
    const [used = 0] = await cpuPercent(node.pid)
    await page.context().close()
    return used
  })
  return differenceResult({
    name: 'CPU of the node while a page is open',
    ...beside,
    baseline: median(without),
    unit: '% of a core',
    against: 'the same node without it',
    budget: '≤ 1 % above',
    atMost: 1,
  })
}

async function message(node: NodeProcess, newPage: NewPage, tm: Tidemark): Promise<Result> {
  await tm.admin.createTopic('pictures', { partitions: 1, configs: { 'max.message.bytes': '16MiB' } })
  const value = JSON.stringify({ list: Array.from({ length: 500_000 }, (_, at) => `entry ${at} .......`) })
  await tm.producer().send('pictures', { key: 'large', value })
  const stills = await measured(RUNS, async () => {
    const page = await newPage()
    await page.goto(address(node, '#/topics/pictures'))
    await page.getByRole('button', { name: 'large' }).waitFor()
    await settled()
    const frames = await watchFrames(page)
    // Click from inside the page, because a Playwright locator would keep the page busy during the measurement.
    await page.evaluate(() => document.querySelector<HTMLElement>('.messages .line')?.click())
    await settled()
    const longestMs = Math.max(...(await frames()))
    await page.getByText('The value is truncated.').waitFor()
    await page.context().close()
    return longestMs
  })
  return withinBudget({ name: 'stands still while a message of 10 MB opens', ...stills, baseline: FELT_MS, unit: 'ms' })
}

/** Measures the p95 frame time while a table of `MANY` partitions is scrolled with the mouse wheel. */
async function table(node: NodeProcess, newPage: NewPage, tm: Tidemark): Promise<Result> {
  await tm.admin.createTopic('many', { partitions: MANY })
  const page = await newPage()
  await page.goto(address(node, '#/topics/many?tab=partitions'))
  const rows = page.getByRole('region', { name: 'Partitions' })
  await rows.getByRole('row', { name: /^0 in sync/ }).waitFor()
  await rows.hover()
  const all: number[] = []
  const longest = await measured(RUNS, async () => {
    await rows.evaluate((box) => box.scrollTo(0, 0))
    const frames = await watchFrames(page)
    for (let turn = 0; turn < 60; turn++) await page.mouse.wheel(0, 400)
    const times = await frames()
    all.push(...times)
    return times.toSorted((a, b) => a - b)[Math.floor(times.length * 0.95)] ?? 0
  })
  const name = `95 of 100 frames while ${MANY.toLocaleString('en')} partitions scroll`
  return { ...withinBudget({ name, ...longest, baseline: 33, unit: 'ms' }), figures: { 'median frame ms': median(all) } }
}

/** Starts recording the duration of each animation frame. Returns a function that stops the recording and returns the durations in ms. */
async function watchFrames(page: Page): Promise<() => Promise<readonly number[]>> {
  await page.evaluate(() => {
    const watched = globalThis as unknown as { frames: number[] }
    const frames: number[] = []
    watched.frames = frames
    let lastMs = performance.now()
    const next = (): void => {
      const nowMs = performance.now()
      frames.push(nowMs - lastMs)
      lastMs = nowMs
      if (watched.frames === frames) requestAnimationFrame(next)
    }
    requestAnimationFrame(next)
  })
  return () =>
    page.evaluate(() => {
      const watched = globalThis as unknown as { frames: number[] }
      const { frames } = watched
      watched.frames = []
      return frames
    })
}
