"""The checks that run during and after a simulation.

observer         reports each applied entry to the checks
entry            the record of one applied entry
labels           names what each entry did, for the coverage of a campaign
safety           Raft's safety properties, and the state machine invariants
replicas         the same without the reference model, for runs with RESP clients
model_check      compares the state machine with the reference model
elements         a model of locks stored in hashes and sorted sets (I17, I18)
attribution      the client that each hold is attributed to (I22)
feature_levels   when the level rises, and what may happen below it (I55, I100 to I102, I104)
pending_replies  exactly one reply to each submission (H11)
reply_checks     replies about expiry and release (I23, I24)
resends          repeated appends to a follower (I98)
sizes            the sizes of entries and forwarded messages (I70)
skips            skipped commands, and snapshots around them (I26)
logins           the passwords that nodes accept (I60, I61)
history          the clients' requests and replies (H1 to H7)
linearizable     the linearizability checker for one lock
"""
