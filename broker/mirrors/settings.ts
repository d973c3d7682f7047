/** Validates and interprets the settings of a mirror, and removes their secrets. */
import type { StoredMirror } from '../../controller/metadata/mirror-state.ts'
import type { MirrorSettings } from '../../protocol/gen/tidemark/v1/mirror_types.ts'
import { splitAddress } from '../../protocol/naming/addresses.ts'
import { isScramMechanism } from '../../protocol/scram.ts'
import { parseRegistryUrl } from '../../schemas/http-transport.ts'
import { CLUSTER_NAME } from '../access/access.ts'
import type { Guard } from '../access/guard.ts'
import { accessOfOwner, isOwnerDeleted, ownerBlockOf } from '../access/owner-access.ts'
import { TopicPatterns } from '../groups/topic-patterns.ts'
import { invalidRequest } from '../limits/request-checks.ts'

/** Enough for a bundle of CA certificates. */
const SETTINGS_LENGTH_MAX = 512 * 1024

const patterns = new TopicPatterns()

export function checkSettings(settings: MirrorSettings): void {
  const invalid = (message: string) => invalidRequest(message, 'INVALID_CONFIG')
  const { source, topics, excludeTopics, groups, schemaRegistry } = settings
  if (source === undefined || source.brokers.length === 0) throw invalid('a mirror needs the address of a source broker')
  if (JSON.stringify(settings).length > SETTINGS_LENGTH_MAX)
    throw invalid(`the settings of a mirror exceed ${SETTINGS_LENGTH_MAX} characters`)
  const { brokers, tls, ca, cert, key, serverName, mechanism, user, password } = source
  // The error omits the address, because a URL can contain a password.
  if (brokers.some((address) => /[@/\s]/.test(address) || splitAddress(address) === undefined))
    throw invalid('the address of a source broker must have the form host:port')
  if (!tls && ca + cert + key + serverName !== '') throw invalid('the source has TLS settings, but TLS is not enabled')
  if ((cert === '') !== (key === '')) throw invalid('a client certificate and its key must be given together')
  if (mechanism + user + password !== '') {
    if (mechanism !== 'PLAIN' && !isScramMechanism(mechanism))
      throw invalid('the SASL mechanism must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512')
    if (user === '' || password === '') throw invalid('SASL needs a user and a password')
  }
  if (schemaRegistry) parseRegistryUrl(schemaRegistry)
  for (const pattern of [topics, excludeTopics, groups]) if (pattern !== undefined) patterns.check(pattern)
}

/** Returns a test for the names that match `included`, which defaults to all, and do not match `excluded`. */
export function selector(included: string | undefined, excluded = ''): (name: string) => boolean {
  return (name) => patterns.matches(included ?? '.*', name) && !patterns.matches(excluded, name)
}

export function withoutSecrets({ source, schemaRegistry, ...settings }: MirrorSettings = {}): MirrorSettings {
  return {
    ...settings,
    source: source && { ...source, key: '', password: '' },
    schemaRegistry: schemaRegistry && parseRegistryUrl(schemaRegistry).base,
  }
}

/** Returns why the owner may not run the mirror. `alter` on the cluster suffices, because its holder can grant any other permission. */
export function ownerProblem(guard: Guard | undefined, mirror: StoredMirror): string | undefined {
  const block = ownerBlockOf(accessOfOwner(guard, mirror), isOwnerDeleted(guard, mirror), [['alter', 'cluster', CLUSTER_NAME]])
  const cause = block?.missing === undefined ? 'was deleted' : 'lacks the permission alter on the cluster'
  return block && `the owner ${block.owner} ${cause}; to become the owner, update the mirror with --take-ownership`
}
