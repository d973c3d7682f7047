import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import { brand, isError, thrownMessage } from '../../runtime/identity.ts'
import { systemCodeOf } from '../../runtime/runtime.ts'

it('recognizes an error from another realm', () => {
  const error: unknown = runInNewContext("Object.assign(new TypeError('missing'), { code: 'ENOENT' })")
  expect([isError(error), thrownMessage(error), systemCodeOf(error)]).toEqual([true, 'missing', 'ENOENT'])
  expect([undefined, null, 'text', { message: 'text' }].filter(isError)).toEqual([])
})

it('matches instances of another copy of a branded class, but not as instances of a subclass', () => {
  class First extends Error {}
  class Second extends Error {}
  class Subclass extends First {}
  brand(First, 'Example')
  brand(Second, 'Example')
  const values: unknown[] = [new Second(), new Subclass(), new Error(), null, 'text']
  expect(values.map((value) => value instanceof First)).toEqual([true, true, false, false, false])
  expect(values.map((value) => value instanceof Subclass)).toEqual([false, true, false, false, false])
})
