import type { VNode } from 'preact'
import { caller, can } from '../../api/index.ts'
import { formatBytes, formatDuration } from '../../format.ts'
import { tenantProblem } from '../../name-problems.ts'
import { useQueryParam } from '../../router.ts'
import { useStore } from '../../store.ts'
import { Button, Card, Checkbox, Form, Notice, Page, Select, Text, TextField, useNow } from '../../ui/index.ts'
import { savePicker, startBackup, type Transfer, transfer } from './transfer.ts'

export function BackupScreen(): VNode {
  const [scope, setScope] = useQueryParam('scope', 'cluster')
  const [name, setName] = useQueryParam('of')
  const [history, setHistory] = useQueryParam('history', 'true')
  const withHistory = history !== 'false'
  const own = caller.value?.tenant ?? null
  const isCluster = can('GET /backup') && scope === 'cluster'
  const current = useStore(transfer)
  const isRunning = current?.state === 'running'
  const footer = (
    <Button
      submit
      variant="primary"
      icon="download"
      disabled={isRunning || (!isCluster && tenantProblem(name) !== null)}
    >
      Download backup
    </Button>
  )
  const file = current?.state === 'saved' && /^\w[\w.-]*$/.test(current.filename) ? current.filename : 'FILE'
  return (
    <Page title="Backup" description="A copy of the stored data in one file. Clients are served while it is made.">
      <div class="grid">
        <Card title="Download">
          <Form onSubmit={() => void startBackup(isCluster ? null : (own ?? name), withHistory)} footer={footer}>
            {own === null ? (
              <div class="fields">
                <Select
                  label="Scope"
                  disabled={isRunning}
                  value={isCluster ? 'cluster' : 'tenant'}
                  onChange={setScope}
                  options={[
                    ['cluster', 'The whole cluster'],
                    ['tenant', 'One tenant'],
                  ]}
                />
                {!isCluster && (
                  <TextField
                    label="Tenant name"
                    error={tenantProblem(name)}
                    required
                    disabled={isRunning}
                    value={name}
                    onChange={setName}
                  />
                )}
              </div>
            ) : (
              <p>
                The backup has the data of tenant{' '}
                <strong>
                  <Text value={own} />
                </strong>
                . The secrets of its connectors are masked.
              </p>
            )}
            <Checkbox
              label="Include the messages of streams"
              disabled={isRunning}
              value={withHistory}
              onChange={(isIncluded) => setHistory(String(isIncluded))}
            />
            <Notice tone="warn" title="The file is not encrypted.">
              It contains messages and password hashes{own === null && ', and the secrets of connectors'}. Store it as
              you would a password.
            </Notice>
            {savePicker() === undefined && (
              <p class="muted">
                This browser keeps the download in its temporary storage until it is complete. For a backup of several
                gigabytes, use the command line.
              </p>
            )}
          </Form>
          {current && <Progress transfer={current} />}
        </Card>
        <Card title="What it contains">
          <ul class="backup-list">
            <li>Persistent sessions, with their subscriptions and queues</li>
            <li>Retained and delayed messages, and the queues of shared subscriptions</li>
            <li>Users, user roles, stored API tokens and bans</li>
            <li>Tenant settings{isCluster && ', traffic rules and balancer policies'}</li>
            <li>Connectors with their backlogs</li>
            <li>Streams{withHistory && ' with their messages'}</li>
          </ul>
          <p class="muted">It leaves out clean sessions, wills, the audit log, configuration files and certificates.</p>
        </Card>
      </div>
      <Card
        title="Verify, restore and schedule"
        description="These are done on the command line. A backup made there also continues if a node fails."
      >
        <pre>
          <span class="muted"># Check every record, without a running node{'\n'}</span>
          flockmq backup verify {file}
          {'\n\n'}
          <span class="muted"># Show what a restore would change, then restore{'\n'}</span>
          flockmq restore {file} --dry-run{'\n'}
          flockmq restore {file}
          {'\n\n'}
          <span class="muted"># Back up from cron{'\n'}</span>
          flockmq backup FILE --quiet
        </pre>
      </Card>
    </Page>
  )
}

function Progress({ transfer }: { transfer: Transfer }): VNode {
  const now = useNow()
  switch (transfer.state) {
    case 'running':
      return (
        <Notice
          title="Downloading."
          action={
            <Button small onClick={transfer.cancel}>
              Cancel
            </Button>
          }
        >
          {formatBytes(transfer.bytes)} in {formatDuration(now - transfer.startedAt)}. Keep this tab open.
        </Notice>
      )
    case 'saved':
      return (
        <Notice tone="ok" title="Backup saved.">
          <Text mono value={transfer.filename} /> has {formatBytes(transfer.bytes)}.
        </Notice>
      )
    case 'failed':
      return (
        <Notice tone="bad" title="The backup failed.">
          <Text value={transfer.message} max={1000} />
        </Notice>
      )
  }
}
