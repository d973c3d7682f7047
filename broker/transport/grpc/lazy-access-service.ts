/** The `Access` service (authentication, users and ACLs), loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const ACCESS: LazyService = {
  name: 'tidemark.v1.Access',
  calls: [
    'Authenticate',
    'DescribeUsers',
    'AlterPasswords',
    'RemoveUsers',
    'CreateToken',
    'RemoveToken',
    'ListRules',
    'AddRules',
    'RemoveRules',
    'CheckAccess',
  ],
  async load(broker) {
    const [{ AccessService }, { createAccessService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/access.ts'),
      import('./access-service.ts'),
    ])
    return { definition: AccessService, implementation: createAccessService(broker) }
  },
}
