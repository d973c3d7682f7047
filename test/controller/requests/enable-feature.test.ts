import { afterEach, describe, expect, it } from 'vitest'
import { ActiveController } from '../../../controller/requests/active-controller.ts'
import type { Controller } from '../../../controller/controller.ts'
import { enableFeature } from '../../../controller/requests/enable-feature.ts'
import { versionWithLevel } from '../../../controller/metadata/feature-levels.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { requestOf, startController } from '../fixtures.ts'

const CURRENT = versionWithLevel('0.5.0')

let controller: Controller
afterEach(() => controller.close())

describe('enableFeature', () => {
  it('names the nodes to upgrade, then raises the level on the first use only', async () => {
    controller = await startController()
    const { view } = controller
    const channels = {} as never
    const parts = { runtime: nodeRuntime(), local: () => controller, view, channels, leader: () => undefined, contacts: () => [] }
    const enable = () => enableFeature({ view, controller: new ActiveController(parts) }, 'acl-networks')
    await expect(enable()).rejects.toMatchObject({
      code: 'UPGRADE_REQUIRED',
      message: expect.stringMatching(/an ACL for a network.*node 1 /),
    })
    expect(view.image.featureLevel).toBe(8)

    await controller.registerNode(requestOf(1, { version: CURRENT }))
    const { version } = view.image
    await Promise.all([enable(), enable()])
    await enable()
    expect(view.image).toMatchObject({ featureLevel: 9, version: version + 1 })
  })
})
