/** Keeps a node of a running cluster behind on metadata, by delaying the writes to its copy of the metadata log. */
import { vi } from 'vitest'
import { MetadataCatchUp } from '../../broker/membership/metadata-catch-up.ts'
import type { TestNode } from './cluster-support.ts'

export interface MetadataLag extends Disposable {
  /**
   * Ends the lag as soon as a node requests the current metadata version from the controller. A request handler that does not catch up in
   * this way sees stale metadata.
   */
  endOnCatchUp(): void
}

/** Keeps `node` from applying metadata changes until the result is disposed. `node` must not be the active controller. */
export function lagMetadata(node: TestNode): MetadataLag {
  const released = Promise.withResolvers<void>()
  const save = node.quorum.save.bind(node.quorum)
  const { sync: present } = MetadataCatchUp.prototype
  const saving = vi.spyOn(node.quorum, 'save').mockImplementation((change) => released.promise.then(() => save(change)))
  const catchingUp = vi.spyOn(MetadataCatchUp.prototype, 'sync')
  return {
    endOnCatchUp() {
      catchingUp.mockImplementation(function (this: MetadataCatchUp) {
        released.resolve()
        return present.call(this)
      })
    },
    [Symbol.dispose]() {
      released.resolve()
      saving.mockRestore()
      catchingUp.mockRestore()
    },
  }
}
