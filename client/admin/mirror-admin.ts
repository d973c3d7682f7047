/** Administration of mirrors. Most of the implementation is loaded on first use. */
import type { ClusterClient } from '../cluster-client.ts'
import type { AdminCall } from './admin-call.ts'
import { change } from './changes.ts'
import type {
  CreateMirrorOptions,
  MirrorDescription,
  MirrorPlan,
  MirrorVerification,
  PromotedPartition,
  PromoteMirrorOptions,
  ResumeMirrorOptions,
  UpdateMirrorOptions,
  VerifyMirrorOptions,
} from './mirror-types.ts'
import { checkNames } from '../arguments.ts'
import { checkCall } from '../known-options.ts'

const calls = () => import('./mirror-calls.ts')

/**
 * Administration of mirrors, which copy topics from another cluster and keep their offsets: `tidemark.admin.mirrors`. `list` and `describe`
 * need `describe` on the cluster, and the other methods `alter`. Methods that contact the source may take longer than `requestTimeout`,
 * and throw `MIRROR_SOURCE_FAILED` if it is unreachable or refuses them.
 */
export class MirrorAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Checks the source, and creates the mirror and its read-only topics. Throws `MIRROR_ALREADY_EXISTS` if a different one has the name. */
  async create(name: string, options: CreateMirrorOptions): Promise<MirrorPlan> {
    checkNames({ name })
    return (await calls()).createMirror(this.#client, name, options)
  }

  /** Changes settings, such as the credentials or the throttle, and makes the caller the owner. */
  async update(name: string, options: UpdateMirrorOptions): Promise<void> {
    checkNames({ name })
    await (await calls()).updateMirror(this.#client, name, options)
  }

  /** Lists the mirrors, sorted by name. */
  async list(options: AdminCall = {}): Promise<MirrorDescription[]> {
    checkCall(options, 'mirrors.list')
    return (await calls()).listMirrors(this.#client, '', options)
  }

  /** Returns the settings and progress of a mirror. Throws `UNKNOWN_MIRROR` if there is none. */
  async describe(name: string, options: AdminCall = {}): Promise<MirrorDescription> {
    checkCall(options, 'mirrors.describe', { name })
    return (await calls()).describeMirror(this.#client, name, options)
  }

  /** Makes the nodes read the source again, and compare its records, transaction outcomes and group offsets with the copies. */
  async verify(name: string, options: VerifyMirrorOptions = {}): Promise<MirrorVerification> {
    checkNames({ name })
    return (await calls()).verifyMirror(this.#client, name, options)
  }

  /** Stops copying until `resume` is called. The topics stay read-only. */
  async pause(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'mirrors.pause', { name })
    await change(this.#client, 'pauseMirror', { name }, options)
  }

  /** Continues after a pause or an unfinished forced promotion. To copy a diverged topic again, delete the local topic instead. */
  async resume(name: string, options: ResumeMirrorOptions = {}): Promise<void> {
    checkNames({ name })
    await (await calls()).resumeMirror(this.#client, name, options)
  }

  /**
   * Ends the copying of topics and makes them writable, which cannot be undone. Without `force`, throws `MIRROR_NOT_READY` unless the
   * source is idle and has no open transaction, and its records and group offsets are all copied.
   */
  async promote(name: string, options: PromoteMirrorOptions = {}): Promise<PromotedPartition[]> {
    checkNames({ name })
    return (await calls()).promoteMirror(this.#client, name, options)
  }

  /** Deletes a mirror and keeps its topics. Throws `MIRROR_NOT_READY` while it has a topic that is not promoted. */
  async delete(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'mirrors.delete', { name })
    await change(this.#client, 'deleteMirror', { name }, { ...options, notFound: 'UNKNOWN_MIRROR' })
  }
}
