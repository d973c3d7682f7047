import { expect, it } from 'vitest'
import { queueNameOf, resourceOf } from '../../../broker/exchanges/names.ts'
import { groupIdProblem, topicNameProblem } from '../../../protocol/naming/names.ts'

it('leaves ordinary names unchanged, and escapes the others', () => {
  expect(['a.b-c_d', 'a@é', '__audit'].map((name) => resourceOf('/', name))).toEqual(['a.b-c_d', 'a--40--C3--A9', '--5F_audit'])
  expect(resourceOf('shop', 'orders')).toBe('shop--.orders')
})

it('gives different queues different valid topics and groups', () => {
  const parts = ['', '-', '--', '.a', '40', '2D', '@', 'é'.repeat(42)]
  const extend = (names: string[]): string[] => [...new Set(names.flatMap((name) => parts.map((part) => name + part)))]
  const resources = ['/', ...extend(parts)].flatMap((host) =>
    extend(extend(parts))
      .slice(1)
      .map((name) => resourceOf(host, name)),
  )
  expect(new Set(resources).size).toBe(resources.length)
  expect(resources.flatMap((resource) => topicNameProblem(resource) ?? groupIdProblem(queueNameOf(resource).group) ?? [])).toEqual([])
})
