import { describe, expect, it } from 'vitest'
import type { Acl } from '../../../controller/metadata/access.ts'
import type { AclOperation } from '../../../broker/access/access.ts'
import { AclIndex, type AuthorizationRequest } from '../../../broker/access/acl-index.ts'
import { changedAccess } from '../../../broker/access/acl-preview.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../../controller/metadata/image.ts'
import { applyBatch } from '../../../controller/metadata/apply.ts'
import { alterAccess } from '../../../controller/metadata/access.ts'
import { compareImages, imageFromSnapshot, imageToSnapshot } from '../../../controller/metadata/snapshot.ts'
import { fc } from '../../support/properties.ts'

const READ: Acl = {
  principal: 'User:a',
  host: '*',
  operation: 'read',
  resourceType: 'topic',
  resourceName: 'orders',
  prefixed: false,
  denied: false,
}

function indexOf(...rules: Partial<Acl>[]): AclIndex {
  const index = new AclIndex()
  for (const rule of rules) index.apply({ key: '', before: undefined, after: { $case: 'acl', value: { ...READ, ...rule } } })
  return index
}

const QUESTION: AuthorizationRequest = { principal: 'User:a', host: '10.0.0.1', operation: 'read', type: 'topic', name: 'orders' }

describe('ACLs', () => {
  it.each<[string, Partial<Acl>[], Partial<AuthorizationRequest>, boolean]>([
    ['allow nothing that no rule allows', [], {}, false],
    ['allow what one allows', [{}], {}, true],
    ['allow nothing to others', [{}], { principal: 'User:b' }, false],
    ['count for everybody when they name everybody', [{ principal: 'User:*' }], { principal: 'User:b' }, true],
    ['deny although another allows', [{ operation: 'all' }, { denied: true }], {}, false],
    ['deny one user of all', [{ principal: 'User:*' }, { denied: true }], {}, false],
    ['allow names that begin alike', [{ resourceName: 'ord', prefixed: true }], {}, true],
    ['allow every name', [{ resourceName: '*' }], {}, true],
    ['allow no longer name without a prefix', [{ resourceName: 'ord' }], {}, false],
    ['let who reads describe', [{}], { operation: 'describe' }, true],
    ['let nobody read who describes', [{ operation: 'describe' }], {}, false],
    ['let read where describing is denied', [{}, { operation: 'describe', denied: true }], {}, true],
    ['count for an address', [{ host: '10.0.0.1' }], {}, true],
    ['count for no other address', [{ host: '10.0.0.2' }], {}, false],
    ['apply to a network', [{ host: '10.0.0.0/8' }], {}, true],
    ['apply to no other network', [{ host: '10.0.1.0/24' }], {}, false],
    ['deny a network', [{}, { host: '10.0.0.0/31', denied: true }], {}, false],
    ['apply to an IPv6 address in any spelling', [{ host: '[2001:0DB8:0:0:0:0:0:1]' }], { host: '2001:db8::1' }, true],
    ['apply to an IPv6 network on any interface', [{ host: 'fe80::/10' }], { host: 'fe80::1%br-0' }, true],
    ['apply to no other interface', [{ host: 'fe80::1%eth0' }], { host: 'fe80::1%eth1' }, false],
    ['apply to an IPv4-mapped network', [{ host: '::ffff:a00:0/104' }], {}, true],
    ['apply to no other address family', [{ host: '::/0' }], {}, false],
    ['apply to no address if the stored host is a name', [{ host: 'localhost' }], { host: '127.0.0.1' }, false],
    ['tell topics and groups of one name apart', [{ resourceType: 'group' }], {}, false],
  ])('%s', (_, rules, question, isAllowed) => {
    expect(indexOf(...rules).decide({ ...QUESTION, ...question }).isAllowed).toBe(isAllowed)
  })

  it('S18 are found among a hundred thousand by name prefixes alone', () => {
    const index = indexOf(...Array.from({ length: 100_000 }, (_, n) => ({ resourceName: `team-${n}-`, prefixed: true })))
    const isAllowed = (name: string): boolean => index.decide({ ...QUESTION, name }).isAllowed
    expect(['team-99999-orders', 'team-0-', 'team-100000-orders', 'team-0'].map(isAllowed)).toEqual([true, true, false, false])
  })
})

/** Decides whether the ACLs allow a request by scanning all of them. The index is checked against this reference implementation. */
function naive(rules: readonly Acl[], { principal, host, operation, type, name }: AuthorizationRequest): boolean {
  const implied: Record<string, string[]> = { describe: ['read', 'write', 'delete', 'alter'], 'describe-configs': ['alter-configs'] }
  const fitting = rules.filter(
    (rule) =>
      [principal, 'User:*'].includes(rule.principal) &&
      ['*', host].includes(rule.host) &&
      rule.resourceType === type &&
      (rule.prefixed ? name.startsWith(rule.resourceName) : ['*', name].includes(rule.resourceName)),
  )
  const isSame = (rule: Acl): boolean => ['all', operation].includes(rule.operation)
  if (fitting.some((rule) => rule.denied && isSame(rule))) return false
  return fitting.some((rule) => !rule.denied && (isSame(rule) || implied[operation]?.includes(rule.operation)))
}

const operation = fc.constantFrom<AclOperation>('all', 'read', 'write', 'alter', 'describe', 'describe-configs', 'alter-configs')
const name = fc.constantFrom('o', 'or', 'orders', 'orders.eu', 'x')
const acl: fc.Arbitrary<Acl> = fc.record({
  principal: fc.constantFrom('User:a', 'User:b', 'User:*'),
  host: fc.constantFrom('*', '1', '2'),
  operation,
  resourceType: fc.constantFrom('topic', 'group'),
  resourceName: fc.oneof(name, fc.constant('*')),
  prefixed: fc.boolean(),
  denied: fc.nat(3).map((n) => n === 0),
})
const question: fc.Arbitrary<AuthorizationRequest> = fc.record({
  principal: fc.constantFrom('User:a', 'User:b'),
  host: fc.constantFrom('1', '2', '3'),
  operation,
  type: fc.constantFrom('topic', 'group'),
  name,
})

describe('S24 ACLs that are added and removed', () => {
  it('give the same decisions as a scan of the remaining ACLs, even after a snapshot', async () => {
    const step = fc.record({ acl, removed: fc.nat(2).map((n) => n === 0), isReloaded: fc.nat(9).map((n) => n === 0) })
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 40 }), fc.array(question, { minLength: 5, maxLength: 20 }), (steps, questions) => {
        const index = new AclIndex()
        let image: MetadataImage = EMPTY_IMAGE
        for (const { acl: value, removed, isReloaded } of steps) {
          const records = [{ entry: { $case: 'acl' as const, value }, removed }]
          const batch = { records: [...alterAccess(image, { records, removedUsers: [] }).records] }
          const { image: next, delta } = applyBatch(image, image.version, batch)
          for (const change of delta.changedAccess) index.apply(change)
          image = next
          if (!isReloaded) continue
          const loaded = imageFromSnapshot(imageToSnapshot(image))
          expect(compareImages(image, loaded).changedAccess).toEqual([])
          image = loaded
        }
        const left = [...image.access.values()].flatMap(({ $case, value }) => ($case === 'acl' ? [value] : []))
        for (const asked of questions) expect(index.decide(asked).isAllowed, JSON.stringify({ left, asked })).toBe(naive(left, asked))
      }),
    )
  })

  it('are deleted with their user, without affecting those of other users', () => {
    const of = (principal: string) => ({ entry: { $case: 'acl' as const, value: { ...READ, principal } }, removed: false })
    const alter = (image: MetadataImage, request: Parameters<typeof alterAccess>[1]): MetadataImage =>
      applyBatch(image, image.version, { records: [...alterAccess(image, request).records] }).image
    const image = alter(EMPTY_IMAGE, { records: [of('User:a'), of('User:ab'), of('User:*')], removedUsers: [] })
    const left = alter(image, { records: [], removedUsers: ['a'] })
    const principals = [...left.access.values()].map(({ value }) => 'principal' in value && value.principal)
    expect(new Set(principals)).toEqual(new Set(['User:*', 'User:ab']))
  })
})

it.each<[string, Partial<Acl>[], Partial<Acl>, Partial<Acl> | undefined]>([
  ['a deny on a prefix', [{}], { resourceName: 'or', prefixed: true }, {}],
  ['a deny on all topics', [{}], { resourceName: '*' }, {}],
  ['a deny of all operations', [{}], { operation: 'all' }, {}],
  ['a deny for all users', [{}], { principal: 'User:*' }, {}],
  ['a deny within a wider allow', [{ principal: 'User:*', resourceName: '*', operation: 'all' }], {}, {}],
  ['a deny that overlaps a network', [{ host: '10.1.0.0/16' }], { host: '10.0.0.0/8' }, { host: '10.1.0.0/16' }],
  ['a deny that a dead-letter topic inherits', [{ resourceName: 'orders.g.dead' }], {}, { resourceName: 'orders.g.dead' }],
  ['an allow on a prefix that is an allowed name', [{}], { prefixed: true, denied: false }, { prefixed: true, denied: false }],
  ['a deny on another prefix', [{}], { resourceName: 'pay', prefixed: true }, undefined],
  ['a deny for another network', [{ host: '10.0.0.0/8' }], { host: '192.168.0.0/16' }, undefined],
  ['a deny of what is already denied', [{}, { resourceName: '*', denied: true }], {}, undefined],
  ['a deny that overlaps only the allow of a superuser', [{ principal: 'User:admin' }], { principal: 'User:*' }, undefined],
])('the preview of %s finds the access that changes, if any', (_, stored, change, expected) => {
  const added = { ...READ, denied: true, ...change }
  const acls = stored.map((acl) => ({ ...READ, ...acl }))
  expect(changedAccess(added, acls, indexOf(...acls), indexOf(...acls, added), ['admin'])).toEqual(
    expected && { ...READ, denied: true, ...expected },
  )
})
