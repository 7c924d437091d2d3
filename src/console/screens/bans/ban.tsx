/** What the list of bans and a client's page share. */
import type { VNode } from 'preact'
import { ApiError, call, can, type Input, usePoll } from '../../api/index.ts'
import { confirmAction, Notice, Text, Time, toast } from '../../ui/index.ts'

type BanRequest = Input<'PUT /bans/{kind}/{value}'>

/** Adds a ban. If there is one for the same value, the user first sees its terms, and must confirm replacing it. */
export async function addBan({ body, ...target }: BanRequest, done: string): Promise<void> {
  const put = (replace: boolean) => call('PUT /bans/{kind}/{value}', { ...target, body: { ...body, replace } })
  try {
    await put(false)
    toast(done)
  } catch (error) {
    if (!(error instanceof ApiError && error.message.includes(' is already banned '))) throw error
    confirmAction({
      title: 'Replace the existing ban?',
      message: <Text value={`${error.message}. Your duration and reason would replace that.`} max={2000} />,
      action: 'Replace ban',
      run: () => put(true),
      done: 'Ban replaced',
    })
  }
}

const SUBJECTS = { client: 'This client id', user: 'Its user', address: 'Its address', certificate: 'Its certificate' }

/** Shows the bans that keep a client out. Only a cluster-wide token sees those of all tenants. */
export function BanNotices({ tenant, ...query }: { tenant: string } & Input<'GET /matching-bans'>['query']): VNode {
  const own = usePoll('GET /tenants/{tenant}/matching-bans', { params: { tenant }, query })
  const everywhere = usePoll('GET /matching-bans', can('GET /matching-bans') ? { query } : null)
  return (
    <>
      {[own, everywhere]
        .flatMap(({ data }) => data?.bans ?? [])
        .map(({ tenant, kind, value, reason, expiresMs }) => (
          <Notice
            key={`${tenant} ${kind} ${value}`}
            tone="warn"
            title={`${SUBJECTS[kind]} is banned${tenant === null ? ' in all tenants' : ''}.`}
          >
            The ban of <Text mono value={value} />{' '}
            {expiresMs === null ? (
              'is permanent'
            ) : (
              <>
                ends <Time at={expiresMs} />
              </>
            )}
            . {reason !== '' && <Text value={`Reason: ${reason}`} />}
          </Notice>
        ))}
    </>
  )
}
