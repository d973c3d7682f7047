import { expect, it } from 'vitest'
import { parseBootstrap } from '../../client/addresses.ts'

it.each([
  ['9300', ['127.0.0.1:9300']],
  [9300, ['127.0.0.1:9300']],
  ['9300, 9301,db', ['127.0.0.1:9300', '127.0.0.1:9301', 'db:9092']],
  [
    ['9300', '[::1]:2'],
    ['127.0.0.1:9300', '[::1]:2'],
  ],
  ['tidemark://broker1/', ['broker1:9092']],
])('parses %j as %j', (bootstrap, addresses) => {
  expect(parseBootstrap(bootstrap)).toEqual(addresses)
})

it.each(['0', '70000', '2130706433', 'host:', 'http://x/y', ''])('rejects %j', (bootstrap) => {
  expect(() => parseBootstrap(bootstrap)).toThrow(expect.objectContaining({ code: 'USAGE' }))
})
