import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, type Result, refreshAll } from '../../api/index.ts'
import { Badge, Button, FormDialog, Notice, Text, TextField, Time, toast, visible } from '../../ui/index.ts'

type StateInfo = Result<'GET /tenants/{tenant}/state'>

export function StateBadge({ state }: Pick<StateInfo, 'state'>): VNode {
  if (state === 'active') return <Badge tone="ok">Active</Badge>
  return state === 'suspended' ? <Badge tone="warn">Suspended</Badge> : <Badge tone="bad">Being deleted</Badge>
}

export function SuspensionNotice({ info: { by, sinceMs, reason } }: { info: StateInfo }): VNode {
  return (
    <Notice tone="warn" title="This tenant’s clients and tokens are refused.">
      It was suspended <Time at={sinceMs} /> by <Text value={by ?? ''} />. Its data stays.
      {reason !== '' && (
        <div>
          Reason: <Text value={reason} max={1000} />
        </div>
      )}
    </Notice>
  )
}

export function SuspendButton({ tenant }: { tenant: string }): VNode {
  const [reason, setReason] = useState<string | null>(null)
  const suspend = async () => {
    await call('POST /tenants/{tenant}/suspend', { params: { tenant }, body: { reason: reason! } })
    toast(`Suspended ${tenant}`)
  }
  return (
    <>
      <Button icon="pause" onClick={() => setReason('')}>
        Suspend
      </Button>
      {reason !== null && (
        <FormDialog
          title={`Suspend ${visible(tenant)}?`}
          action="Suspend"
          danger
          onSubmit={suspend}
          onClose={() => setReason(null)}
        >
          <p>
            Its clients are disconnected, its tokens are refused and its connectors pause. Its data stays, and you can
            resume it at any time.
          </p>
          <TextField
            label="Reason"
            hint="Optional. The tenant does not see it."
            errors={/reason/}
            value={reason}
            onChange={setReason}
          />
        </FormDialog>
      )}
    </>
  )
}

export function ResumeButton({ tenant }: { tenant: string }): VNode {
  const resume = async () => {
    await call('POST /tenants/{tenant}/resume', { params: { tenant } })
    toast(`Resumed ${tenant}`)
    refreshAll()
  }
  return (
    <Button icon="play" onClick={resume}>
      Resume
    </Button>
  )
}
