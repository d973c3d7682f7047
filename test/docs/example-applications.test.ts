/** Runs each application in examples/ as `npm run example` does, and checks its output. */
import { execFile } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { startTidemark } from '../../testing/index.ts'

const directory = join(import.meta.dirname, '../../examples')

/** The complete output of each example, line by line. */
const OUTPUTS: Readonly<Record<string, readonly (string | RegExp)[]>> = {
  videos: [
    'Submitted 3 videos',
    'blurry.mov was cancelled before it started',
    'holiday.mov: waiting for 3 parts',
    'holiday.mov: joining',
    'holiday.mp4 is ready: holiday-1.mp4 + holiday-2.mp4 + holiday-3.mp4',
    /^notes.txt: the job j~uploads~splitters~0~[\w-]+~2 has failed: notes.txt is not a video$/,
  ],
  checkout: [
    'a1: charged 30',
    'a1: asked for a review',
    'a1: approved by the shop, shipped with label a1',
    'a2: charged 900',
    'a2: refunded 900',
    'run "a2" of workflow order has failed: not approved',
    '  charge: completed',
    '  approved: timed-out',
    '  undo:charge: completed',
  ],
  search: [
    'Published 5 reviews',
    'Search results for "read":',
    '  lamp - Bright enough for reading',
    '  chair - I read in it for hours',
    'Reviews per product:',
    '  chair 1',
    '  kettle 1',
    '  lamp 3',
  ],
  flags: [
    'web-1: serves the old checkout',
    'operator: turns new-checkout on',
    'web-1: new-checkout is now on',
    'web-1: serves the new checkout',
    'operator: starts a second server',
    'web-2: serves the new checkout',
    'operator: broadcasts an announcement',
    /^web-[12]: shows the banner "Maintenance at 22:00"$/,
    /^web-[12]: shows the banner "Maintenance at 22:00"$/,
  ],
  clicks: [
    'Sent 180 clicks',
    'The processor was killed by SIGKILL',
    ...[1, 2, 3].flatMap(() => [/^ {2}[\d-]{10}T\d\d:\d\d \/pricing 15$/, /^ {2}[\d-]{10}T\d\d:\d\d \/ +45$/]),
    'Total: 180',
  ],
  orders: ['Version 2 reads 1 x lamp', 'Version 2 reads 4 x chair', 'Version 3 is refused: INCOMPATIBLE_SCHEMA'],
  alerts: [
    'Created a route for value.level=error or value.level=fatal',
    'Wrote 6 log entries',
    'ALERT error in payments: the card processor timed out',
    'ALERT fatal in search: out of disk space',
  ],
}

async function run(name: string, bootstrap = ''): Promise<string[]> {
  const env = { ...process.env, TIDEMARK_BOOTSTRAP: bootstrap, NO_COLOR: '1' }
  const { stdout } = await promisify(execFile)(process.execPath, [join(directory, 'support/run.ts'), name], { env, timeout: 120_000 })
  return stdout.trimEnd().split('\n')
}

function outputOf(name: string): unknown[] {
  return (OUTPUTS[name] ?? []).map((line) => (typeof line === 'string' ? line : expect.stringMatching(line)))
}

it('every example has an expected output and is listed in the README', () => {
  const files = readdirSync(directory).filter((file) => file.endsWith('.ts'))
  expect(files.toSorted()).toEqual(
    Object.keys(OUTPUTS)
      .map((name) => `${name}.ts`)
      .toSorted(),
  )
  for (const file of files) expect(readFileSync(join(directory, 'README.md'), 'utf8')).toContain(`](${file})`)
})

it.for(Object.keys(OUTPUTS))('npm run example -- %s', async (name) => {
  expect(await run(name)).toEqual(outputOf(name))
})

it('an example on an existing cluster deletes its own topics, groups and routes, and no others', async () => {
  await using node = await startTidemark()
  const { admin } = await node.connect()
  await admin.createTopic('logs')
  expect(await run('alerts', node.address)).toEqual([
    expect.stringContaining(`Using the cluster at ${node.address}`),
    ...outputOf('alerts'),
  ])
  expect((await admin.listTopics()).map(({ name }) => name).filter((name) => !name.startsWith('__'))).toEqual(['logs'])
  expect([await admin.groups.list(), await admin.routes.list()]).toEqual([[], []])
})

it('an unknown example name is an error that lists the examples', async () => {
  await expect(run('serach')).rejects.toMatchObject({
    code: 2,
    stderr: expect.stringMatching(/no example named "serach".*Examples: .*search/s),
  })
})
