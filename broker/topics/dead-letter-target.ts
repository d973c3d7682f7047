/** The permissions that `jobs.dead.letter.topic` requires: of the caller who sets it, and of its owner whenever dead letters are written. */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import type { Owned } from '../../controller/metadata/owners.ts'
import { TARGET_KEY, targetIn } from '../../protocol/jobs/dead-letter-targets.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import type { Access, Permission } from '../access/access.ts'
import type { Guard } from '../access/guard.ts'
import { accessOfOwner, isOwnerDeleted, ownerBlockOf, ownerOf } from '../access/owner-access.ts'
import type { RequestContext } from '../access/request-context.ts'

/** Empty if the settings name no target. */
export function targetPermissions(source: string, configs: TopicMetadata['configs']): Permission[] {
  const target = targetIn(configs)
  if (target === '') return []
  return [
    ['read', 'topic', source],
    ['write', 'topic', target],
  ]
}

/** Returns the authorization error if `configs` set a target that the caller may not set. */
export function targetRefusal(access: Access, source: string, configs: TopicMetadata['configs']): TidemarkError | undefined {
  const permissions = targetPermissions(source, configs).values()
  return permissions.map((permission) => access.refusal(...permission)).find((refusal) => refusal !== undefined)
}

/** The owner of the targets that a request sets. Only a forwarding node can name another principal than the caller. */
export function settingsOwner(context: RequestContext, request: { readonly owner?: Owned | undefined }): Owned | undefined {
  return context.isForwarded ? request.owner : ownerOf(context)
}

/** Returns the target of `source`, or undefined if it has none. Throws a permanent error if dead letters must not be written there now. */
export function writableTarget(guard: Guard | undefined, { topics }: MetadataImage, source: TopicMetadata): TopicMetadata | undefined {
  const name = targetIn(source.configs)
  if (name === '') return undefined
  const blocked = (problem: string) => new TidemarkError('INVALID_CONFIG', `${TARGET_KEY} is ${name}, but ${problem}`)
  const problem = guard && ownerProblem(guard, source)
  if (problem !== undefined) throw blocked(`${problem}; to become the owner, set it again with \`tidemark topic alter\``)
  const target = topics.get(name)
  if (target === undefined) throw blocked('that topic does not exist; create it, or change the setting')
  if (isCompacted(target.config)) throw blocked('that topic is compacted and would lose dead letters; change its cleanup.policy')
  return target
}

function ownerProblem(guard: Guard, { name, configs, deadLetters: owned }: TopicMetadata): string | undefined {
  if (!owned?.owner) return 'the setting has no owner'
  const block = ownerBlockOf(accessOfOwner(guard, owned), isOwnerDeleted(guard, owned), targetPermissions(name, configs))
  if (block === undefined) return undefined
  const { owner, missing } = block
  return `the setting's owner ${owner} ${missing === undefined ? 'was deleted' : `lacks the permission ${missing[0]} on topic ${missing[2]}`}`
}
