/** The memory limit, timeouts and failures of the download cache, in virtual time. */
import { expect, it } from 'vitest'
import { DownloadCache } from '../../../broker/archive/download-cache.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { sleep } from '../../../protocol/retry.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const MIB = 1024 * 1024

function cacheOf(maxMib: number) {
  const time = new VirtualTime()
  const cache = new DownloadCache({ clock: time, timers: time }, maxMib * MIB)
  const started: string[] = []
  const download = (key: string, { ms = 10, mib = 1, fails = false } = {}) => ({
    key,
    bytes: mib * MIB,
    load: async () => {
      started.push(key)
      await sleep(ms, time)
      if (fails) throw new TidemarkError('ARCHIVE_UNAVAILABLE')
      return key
    },
  })
  return { time, cache, started, download }
}

const codeOf = (promise: Promise<unknown>) => promise.catch((error) => error.code)

it('serves a hundred times more readers than it has room for, within its limit and with one download each', async () => {
  const { time, cache, started, download } = cacheOf(4)
  let peak = 0
  const read = async (key: string): Promise<string> => {
    const [value] = await Promise.all([cache.get(download(key)), cache.get(download(key))])
    peak = Math.max(peak, cache.bytes)
    cache.release(key)
    return value
  }
  const keys = Array.from({ length: 400 }, (_, at) => `${at}`)
  const reading = Promise.all(keys.map(read))
  await time.advance(2000)
  expect([await reading, started, peak]).toEqual([keys, keys, 4 * MIB])
})

it('does not evict a chunk that is being read, until its reader has stopped for a second', async () => {
  const { time, cache, started, download } = cacheOf(1)
  void cache.get(download('held'))
  const waiting = cache.get(download('next'))
  await time.advance(900)
  expect(started).toEqual(['held'])
  await time.advance(300)
  expect(await waiting).toBe('next')
})

it('reads ahead into at most half of the memory, and loads a chunk that is larger than all of it', async () => {
  const { time, cache, download } = cacheOf(4)
  expect(['a', 'b', 'c'].map((key) => cache.prefetch(download(key)))).toEqual([true, true, false])
  const large = cache.get(download('large', { mib: 9 }))
  await time.advance(1500)
  expect([await large, cache.bytes]).toEqual(['large', 9 * MIB])
})

it('a reader gives up on a slow download, which continues for its retry', async () => {
  const { time, cache, started, download } = cacheOf(4)
  const first = codeOf(cache.get(download('slow', { ms: 5000 })))
  await time.advance(3100)
  expect([await first, cache.isFailing]).toEqual(['ARCHIVE_UNAVAILABLE', true])
  await time.advance(2000)
  expect([await cache.get(download('slow')), started]).toEqual(['slow', ['slow']])
})

it('repeats a failed download at most once a second, and frees its memory', async () => {
  const { time, cache, started, download } = cacheOf(4)
  for (let attempt = 0; attempt < 15; attempt++) {
    const failing = codeOf(cache.get(download('broken', { fails: true })))
    await time.advance(100)
    expect(await failing).toBe('ARCHIVE_UNAVAILABLE')
  }
  expect([started.length, cache.bytes]).toEqual([2, 0])
})

it.each(['five minutes', 'downloads of twice its size'])('evicts unread chunks last, and abandons them after %s', async (limit) => {
  const { time, cache, download } = cacheOf(4)
  const read = async (keys: string): Promise<void> => {
    for (const key of keys) {
      void cache.get(download(key))
      await time.advance(2000)
      cache.release(key)
    }
  }
  await read('abc')
  for (const key of 'abc') cache.markUnread(key)
  await read('1234567')
  expect([cache.has('a'), cache.hasSpareRoom(), cache.prefetch(download('d'))]).toEqual([true, false, false])
  await (limit === 'five minutes' ? time.advance(300_000) : read('8'))
  expect([cache.hasSpareRoom(), cache.prefetch(download('d')), cache.has('a')]).toEqual([true, true, false])
})
