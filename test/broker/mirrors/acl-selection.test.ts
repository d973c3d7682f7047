/** The ACLs that a mirror copies never allow a request that the source denies. */
import { expect, it } from 'vitest'
import { AclIndex, type AuthorizationRequest } from '../../../broker/access/acl-index.ts'
import { selectAcls } from '../../../broker/mirrors/sync/acl-selection.ts'
import { type Acl, accessKey } from '../../../controller/metadata/access.ts'
import { fc } from '../../support/properties.ts'

const ALLOW: Acl = {
  principal: 'User:a',
  host: '*',
  operation: 'read',
  resourceType: 'topic',
  resourceName: 'ab',
  prefixed: false,
  denied: false,
}
const DENY: Acl = { ...ALLOW, host: '10.0.0.0/8', denied: true }
const CLUSTER = { resourceType: 'cluster', resourceName: 'kafka-cluster', host: '*' }

/** A cluster whose node has the feature level. Networks as hosts need level 9. */
function targetAt(level: number, ...stored: Acl[]): Parameters<typeof selectAcls>[1] {
  const entries = stored.map((value) => ({ $case: 'acl', value }) as const)
  const access = new Map(entries.map((entry) => [accessKey(entry), entry]))
  return { nodes: new Map([[1, { version: `0.4.0+level.${level}` }]]), access } as never
}

it.each<[string, Partial<Acl>, Partial<Acl>, boolean]>([
  ['the same resource', {}, {}, false],
  ['a group of users', { principal: 'Group:staff', host: '*' }, {}, false],
  ['a host name', { host: 'db.test' }, { host: '192.0.2.1' }, false],
  ['another user', { principal: 'User:b' }, {}, true],
  ['another host', {}, { host: '192.0.2.1' }, true],
  ['another operation', { operation: 'write' }, {}, true],
  ['another prefix', { resourceName: 'b', prefixed: true }, {}, true],
  ['an operation that does not exist here', { operation: 'number 15' }, { operation: 'all' }, true],
  ['a name that no topic can have', { resourceName: 'a,b' }, { resourceName: '*' }, true],
  ['administering the cluster', { ...CLUSTER, operation: 'alter' }, { ...CLUSTER, operation: 'describe' }, true],
])('decides on an allow beside an uncopied deny for %s', (_, deny, allow, isCopied) => {
  const { copied, withheld, skipped } = selectAcls(
    [
      { ...DENY, ...deny },
      { ...ALLOW, ...allow },
    ],
    targetAt(8),
  )
  expect([copied.length, withheld.length, skipped.length]).toEqual(isCopied ? [1, 0, 1] : [0, 1, 1])
})

it('copies a deny for a network once every node enforces it, even if it is already stored', () => {
  expect(selectAcls([ALLOW, DENY], targetAt(8, DENY))).toMatchObject({ copied: [], withheld: [expect.stringContaining('upgraded')] })
  expect(selectAcls([ALLOW, DENY], targetAt(9))).toEqual({ copied: [ALLOW, DENY], withheld: [], skipped: [] })
})

it('does not report an allow that was granted by hand', () => {
  expect(selectAcls([ALLOW, DENY], targetAt(8, ALLOW))).toMatchObject({ copied: [], withheld: [] })
})

it('never allows more than the source', async () => {
  const oneOf = fc.constantFrom
  const resource = oneOf(
    CLUSTER,
    ...['a', 'ab', '*'].flatMap((resourceName) => [{ resourceName }, { resourceName, prefixed: resourceName !== '*' }]),
  )
  const rest = fc.record({
    principal: oneOf('User:a', 'User:*'),
    host: oneOf('*', '10.0.0.0/8', '10.0.0.1'),
    operation: oneOf('all', 'read', 'describe', 'create'),
    denied: fc.boolean(),
  })
  const acl = fc.tuple(resource, rest).map(([one, other]): Acl => ({ ...ALLOW, ...one, ...other }))
  const requests = (['read', 'describe', 'create'] as const).flatMap((operation) =>
    ['kafka-cluster', 'a', 'ab', 'abc'].map(
      (name, at): AuthorizationRequest => ({
        principal: 'User:a',
        host: '10.0.0.1',
        operation,
        type: at === 0 ? 'cluster' : 'topic',
        name,
      }),
    ),
  )
  const allowedBy = (acls: readonly Acl[]): AuthorizationRequest[] => {
    const index = new AclIndex()
    for (const value of acls) index.apply({ key: '', before: undefined, after: { $case: 'acl', value } })
    return requests.filter((request) => index.decide(request).isAllowed)
  }
  const property = fc.property(fc.array(acl, { maxLength: 6 }), oneOf(8, 9), (acls, level) => {
    expect(allowedBy(acls)).toEqual(expect.arrayContaining(allowedBy(selectAcls(acls, targetAt(level)).copied)))
  })
  await fc.assert(property, { numRuns: 2000 })
})
