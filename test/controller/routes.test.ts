/** Routes in the metadata. */
import { expect, it } from 'vitest'
import { applyBatch } from '../../controller/metadata/apply.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../controller/metadata/image.ts'
import { alterRoute, ROUTES_MAX, type StoredRoute } from '../../controller/metadata/routes.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { alterPush } from '../../controller/metadata/webhooks.ts'
import { StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { fromPartial } from '../support/partial-messages.ts'

/** A route between the topics in its name, such as `a>b`. */
function routeOf(name: string): StoredRoute {
  const [source = '', target = ''] = name.split('>')
  return { name, routeId: '01', source, target, filter: [], owner: 'User:app', ownerHost: '::1', sourceId: 'id', startOffsets: [7] }
}

function withRoutes(names: readonly string[], base: MetadataImage = EMPTY_IMAGE): MetadataImage {
  return names.reduce((image, name) => {
    const { records } = alterRoute(image, { name, before: undefined, after: routeOf(name) })
    return applyBatch(image, image.version, { records: [...records] }).image
  }, base)
}

it('stores a route in snapshots', () => {
  const image = withRoutes(['a>b'])
  expect([...imageFromSnapshot(imageToSnapshot(image)).routes.values()]).toEqual([routeOf('a>b')])
})

it('accepts a retry, and rejects a change that is based on another state', () => {
  const image = withRoutes(['a>b'])
  const [name, route] = ['a>b', routeOf('a>b')]
  expect(alterRoute(image, { name, before: undefined, after: route }).records).toEqual([])
  expect(() => alterRoute(image, { name, before: { ...route, routeId: '02' }, after: undefined })).toThrow('concurrent request')
})

it.each([
  [['a>a'], 'route a>a (a -> a)'],
  [['a>b', 'b>a'], 'route b>a (b -> a), route a>b (a -> b)'],
  [['a>b', 'c>d', 'x>b', 'd>a', 'b>c'], 'route b>c (b -> c), route c>d (c -> d), route d>a (d -> a), route a>b (a -> b)'],
  [['a.g.dead>a'], 'route a.g.dead>a (a.g.dead -> a), dead letters (a -> a.g.dead)'],
  [['b.g.dead>a', 'a>b'], 'route a>b (a -> b), dead letters (b -> b.g.dead), route b.g.dead>a (b.g.dead -> a)'],
])('refuses the loop %j and names its routes', (names, cycle) => {
  const message = expect.stringMatching(/would close a loop: /)
  expect(() => withRoutes(names)).toThrow(expect.objectContaining({ code: 'ROUTE_LOOP', message }))
  expect(() => withRoutes(names)).toThrow(`: ${cycle}`)
})

it('allows fan-out, fan-in and a route from a dead-letter topic to another topic', () => {
  expect(withRoutes(['a>b', 'a>c', 'b>d', 'c>d', 'a>d', 'a.g.dead>d']).routes.size).toBe(6)
})

it('finds a loop through the longest possible chain, and limits the number of routes', () => {
  const image = withRoutes(Array.from({ length: ROUTES_MAX - 1 }, (_, n) => `t${ROUTES_MAX - 2 - n}>t${ROUTES_MAX - 1 - n}`))
  expect(() => withRoutes([`t${ROUTES_MAX - 1}>t0`], image)).toThrow('would close a loop')
  expect(() => withRoutes(['a>b', 'c>d'], image)).toThrow(`limit of ${ROUTES_MAX} routes`)
})

it('keeps a route and a webhook from sharing a name', () => {
  const after = fromPartial(StoredSubscription, { name: 'a>b' })
  expect(() => alterPush(withRoutes(['a>b']), { name: 'a>b', before: undefined, after })).toThrow('a route has this name')
  expect(() => withRoutes(['a>b'], { ...EMPTY_IMAGE, pushes: new Map([['a>b', after]]) })).toThrow('a webhook has this name')
})
