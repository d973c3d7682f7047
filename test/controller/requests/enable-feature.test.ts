import { afterEach, describe, expect, it } from 'vitest'
import { ActiveController } from '../../../controller/requests/active-controller.ts'
import type { Controller } from '../../../controller/controller.ts'
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import { versionWithLevel } from '../../../controller/metadata/feature-levels.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { requestOf, runOf, startController } from '../fixtures.ts'

const CURRENT = versionWithLevel('0.1.0')

let controller: Controller
afterEach(() => controller.close())

describe('enableFeature', () => {
  it('names the nodes to upgrade, then raises the level on the first use only', async () => {
    controller = await startController()
    const { view } = controller
    const channels = {} as never
    const parts = { runtime: nodeRuntime(), local: () => controller, view, channels, leader: () => undefined, contacts: () => [] }
    const enable = () => enableFeature({ view, controller: new ActiveController(parts) }, 'schedule-owners')
    await expect(enable()).rejects.toMatchObject({
      code: 'UPGRADE_REQUIRED',
      message: expect.stringMatching(/schedule owners.*node 1 /),
    })
    expect(view.image.featureLevel).toBe(1)

    await controller.registerNode(requestOf(1, { version: CURRENT }))
    const { version } = view.image
    await Promise.all([enable(), enable()])
    await enable()
    expect(view.image).toMatchObject({ featureLevel: 2, version: version + 1 })
  })
})

describe('a node of the first release', () => {
  const quota = { entry: { $case: 'quota', value: { user: 'app', limits: { producer_byte_rate: 1 } } }, removed: false } as const
  const alterQuota = (removed = false) => controller.alterAccess({ records: [{ ...quota, removed }], removedUsers: [] })
  const sendHeartbeat = (clockMs?: number) =>
    controller.heartbeat({
      ...runOf(controller.image),
      metadataVersion: controller.image.version,
      wantFence: false,
      wantShutdown: false,
      clockMs,
    })

  it('blocks records that would stop it until it registers with a newer version', async () => {
    controller = await startController()
    await sendHeartbeat()
    await expect(alterQuota()).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED', outcome: 'failed' })
    expect(controller.image.access.size).toBe(0)
    await controller.registerNode(requestOf(1, { version: CURRENT }))
    await alterQuota()
    expect(controller.image.access.size).toBe(1)
  })

  it('blocks nothing once the metadata has such records', async () => {
    controller = await startController()
    await sendHeartbeat(1)
    await alterQuota()
    await sendHeartbeat()
    await alterQuota(true)
    expect(controller.image.access.size).toBe(0)
  })
})
