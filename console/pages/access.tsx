/** The Access page: users, ACLs and the audit log. */
import { loadSession, usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter } from '../parts/filter.tsx'
import { Head, Tabs } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { Audit, AUDIT_TOPIC } from './audit.tsx'
import { Rules } from './rules.tsx'
import { Users } from './users.tsx'

export function AccessPage({ route }: { readonly route: Route }) {
  const tab = route.query.get('tab') ?? 'users'
  const searchText = route.query.get('q') ?? ''
  const { allows } = usePermissions({ topic: AUDIT_TOPIC })
  const session = useLoaded(() => loadSession(), [], 0)
  const tabs = [
    { name: 'users', title: 'Users', href: hrefOf(['access']) },
    { name: 'rules', title: 'ACLs', href: hrefOf(['access'], { tab: 'rules' }) },
    ...(allows('read', 'topic') ? [{ name: 'audit', title: 'Audit', href: hrefOf(['access'], { tab: 'audit' }) }] : []),
  ]
  return (
    <>
      <Head title="Access">{tab !== 'audit' && <Filter label={tab === 'users' ? 'Find a user' : 'Find an ACL'} value={searchText} />}</Head>
      <Tabs tabs={tabs} current={tab} />
      {tab !== 'audit' && session.value?.enforcesRights === false && (
        <p class="notice">
          Authorization is disabled. ACLs are enforced only when <code>auth.mode</code> is <code>required</code> on the nodes.
        </p>
      )}
      {tab === 'users' && <Users searchText={searchText} />}
      {tab === 'rules' && <Rules searchText={searchText} />}
      {tab === 'audit' && <Audit route={route} />}
    </>
  )
}
