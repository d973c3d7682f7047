/** Helpers that create a guard (a node's authentication and authorization checks) with test-controlled metadata and a manual clock. */
import { Audit } from '../../../broker/access/audit/audit.ts'
import { Guard } from '../../../broker/access/guard.ts'
import type { NodeSecret } from '../../../broker/access/node-secret.ts'
import { secretsOf } from '../../../broker/access/scram-exchange.ts'
import { FailingTasks } from '../../../broker/limits/failing-tasks.ts'
import { ClusterTime } from '../../../broker/membership/cluster-time.ts'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import type { AuthSettings } from '../../../broker/config/node-config.ts'
import type { AccessEntry } from '../../../controller/metadata/access.ts'
import { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { saltPassword, type ScramMechanism } from '../../../protocol/scram.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const SETTINGS: AuthSettings = { ...defaultNodeConfig().auth, mode: 'required' }

export class GuardedMetadata {
  readonly time = new VirtualTime()
  readonly files = new MemoryFiles()
  readonly view = new MetadataView(this.time)

  async guard(settings: Partial<AuthSettings> = {}, nodes?: NodeSecret): Promise<Guard> {
    const runtime = { ...nodeRuntime(), clock: this.time, timers: this.time, files: this.files }
    const time = new ClusterTime(runtime)
    const audit = new Audit({ ...runtime, time }, 1, undefined, new FailingTasks(this.time, 0))
    return Guard.open({
      settings: { ...SETTINGS, ...settings },
      runtime,
      view: this.view,
      time,
      nodes,
      audit,
      requestsClientCertificates: false,
    })
  }

  change(entry: AccessEntry, removed = false): void {
    this.view.apply(this.view.image.version, { records: [{ record: { $case: 'access', value: { entry, removed } } }] })
  }
}

export async function passwordOf(user: string, password: string, mechanism: ScramMechanism = 'SCRAM-SHA-256'): Promise<AccessEntry> {
  const salt = Buffer.from('the same for all')
  const salted = await saltPassword(mechanism, password, salt, 4096)
  return { $case: 'scram', value: { user, mechanism, ...secretsOf(mechanism, salted, salt, 4096) } }
}
