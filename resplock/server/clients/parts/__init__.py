"""The parts of a `Connection`. Each owns its state, and none imports the connection.

session       what the client has set: database, name, transaction and watched keys
transaction   commands queued since MULTI
login         the client's user and permissions
input         received commands that have not started
flow_control  backpressure, and fairness among clients
fast_path     commands that bypass the dispatcher
reply_order   started commands that have no reply yet
output        reply encoding and buffering
async_waits   lock waits that do not block their connection
attachments   holds and queue entries that end with their connection
endpoint      the transport, and the ways to close it
lifecycle     the endpoint's states
"""
