"""Declarations of the sorted set commands. Each key is a lock, and its members are the holders.

Pure data. `resplock.redis.sorted_sets` and `resplock.redis.sets` parse the arguments, for both clients and
scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import SCAN_COUNT_DEFAULT, SCAN_COUNT_MAX
from resplock.resp.arguments import Decimal, Integer, Key, Text
from resplock.resp.command import Group, command
from resplock.resp.commands.elements import BOUNDS, DRAWN, GLOSSARY, POPPED
from resplock.resp.commands.set_commands import TOGETHER
from resplock.resp.flags import ADD, ADD_SLOWLY, READ, READ_SLOWLY, WRITE, WRITE_SLOWLY

_SAME_SCORES = ("All members must have the same score. Otherwise any members may be returned.",)
_GLOSSARY = GLOSSARY.extended(
    """
    * min: The lowest score. With `(` in front, only scores above it.
    * max: The highest score. With `(` in front, only scores below it.
    * offset: Skip so many members.
    * LIMIT count: Return at most so many; all if it is negative.
    * BYSCORE | BYLEX as sortby (default indexes): What the range is of.
    * BYSCORE: Of scores, as in ZRANGEBYSCORE.
    * BYLEX: Of members with equal scores, as in ZRANGEBYLEX.
    * REV: From the highest score to the lowest.
    * WITHSCORE: Return the score, too.
    * WEIGHTS (default 1 each): For each key, what to multiply its scores by.
    * AGGREGATE (default SUM): Which score a member gets that several keys have.
    """,
    {"min": Decimal(), "max": Decimal(), "offset": Integer(), "WEIGHTS": Decimal()},
)
_BY_NAME = _GLOSSARY.extended(
    """
    * min: The first member after `[`, or `(` to leave it out; `-` for the first one.
    * max: The last member after `[`, or `(` to leave it out; `+` for the last one.
    """,
    {"min": Text(), "max": Text()},
)

_command = partial(
    command, group=Group.SORTED_SET, since="0.3.0", errors=("WRONGTYPE",), glossary=_GLOSSARY
)

COMMANDS = (
    _command(ops.CombineScores, READ_SLOWLY, notes=TOGETHER)("""
        ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX>]
            [WITHSCORES]
        Returns the members of any of several sorted sets.
        -> array: The members; with WITHSCORES also their scores.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.CombineScores, READ_SLOWLY, notes=TOGETHER)("""
        ZINTER numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM | MIN | MAX>]
            [WITHSCORES]
        Returns the members that several sorted sets have in common.
        -> array: The members; with WITHSCORES also their scores.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.CombineScores, READ_SLOWLY, notes=TOGETHER)("""
        ZDIFF numkeys key [key ...] [WITHSCORES]
        Returns the members of the first that the others don't have, of several sorted sets.
        -> array: The members; with WITHSCORES also their scores.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.StoreScores, ADD_SLOWLY, notes=TOGETHER + BOUNDS)("""
        ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]]
            [AGGREGATE <SUM | MIN | MAX>]
        Stores the members of any of several sorted sets.
        -> integer: The number of members of the result. If there are none, the key is deleted.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.StoreScores, ADD_SLOWLY, notes=TOGETHER + BOUNDS)("""
        ZINTERSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]]
            [AGGREGATE <SUM | MIN | MAX>]
        Stores the members that several sorted sets have in common.
        -> integer: The number of members of the result. If there are none, the key is deleted.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.StoreScores, ADD_SLOWLY, notes=TOGETHER + BOUNDS)("""
        ZDIFFSTORE destination numkeys key [key ...]
        Stores the members of the first that the others don't have, of several sorted sets.
        -> integer: The number of members of the result. If there are none, the key is deleted.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.CountCommon, READ_SLOWLY, notes=TOGETHER, where={"LIMIT": Integer()})("""
        ZINTERCARD numkeys key [key ...] [LIMIT limit]
        Returns the number of members that several sorted sets have in common.
        * LIMIT (default no limit): Count no further.
        -> integer: Their number, at most the limit.
        O(N) where N is the number of members of all keys
    """),
    _command(ops.AddScores, ADD, "RW update", notes=BOUNDS, where={"score": Decimal()})("""
        ZADD key [[NX] | [XX]] [[GT] | [LT]] [CH] [INCR] score member [score member ...]
        Adds one or more members to a sorted set, or updates their scores. Creates the key if it doesn't
        exist.
        * NX | XX as condition (default always): Which members to set.
        * NX: Only new ones.
        * XX: Only existing ones.
        * GT | LT as comparison (default always): When to update the score of an existing member.
        * GT: Only to a greater one.
        * LT: Only to a lower one.
        * CH as change: Count changed members, too.
        * INCR as increment: Add to the score of one member, as ZINCRBY does.
        * score: A score, also `inf` or `-inf`.
        -> integer: The number of members that were added.
        -> double: With INCR, the new score.
        -> nil: With INCR, the condition was not met.
        O(M*log(N)) where N is the number of members and M the number of those to be added
    """),
    _command(
        ops.AddScores, ADD, "RW access update", notes=BOUNDS, where={"increment": Decimal()}
    )("""
        ZINCRBY key increment member
        Increments the score of a member in a sorted set.
        * increment: What to add.
        -> double: The score.
        O(log(N)) where N is the number of members
    """),
    _command(ops.RemoveElements, WRITE, "RW delete")("""
        ZREM key member [member ...]
        Removes one or more members from a sorted set. Deletes the sorted set if all members were removed.
        -> integer: The number of members that were removed.
        O(M*log(N)) where N is the number of members and M the number of those to be removed
    """),
    _command(ops.RemoveByScore, WRITE_SLOWLY, "RW delete")("""
        ZREMRANGEBYSCORE key min max
        Removes members in a sorted set within a range of scores. Deletes the sorted set if all members were
        removed.
        -> integer: The number of members that were removed.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.RemoveByRank, WRITE_SLOWLY, "RW delete")("""
        ZREMRANGEBYRANK key start stop
        Removes members in a sorted set within a range of indexes. Deletes the sorted set if all members were
        removed.
        -> integer: The number of members that were removed.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.RemoveByName, WRITE_SLOWLY, "RW delete", glossary=_BY_NAME)("""
        ZREMRANGEBYLEX key min max
        Removes members in a sorted set within a range of names. Deletes the sorted set if all members were
        removed.
        -> integer: The number of members that were removed.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.PopFirstScores, WRITE_SLOWLY, where={"key ...": POPPED})("""
        ZMPOP numkeys key [key ...] <MIN | MAX> [COUNT count]
        Returns members with the lowest or highest scores from the first sorted set that exists, after
        removing them.
        * MIN | MAX as where: Which ones.
        * MIN: The lowest scores.
        * MAX: The highest scores.
        -> array: Two elements: the key, and an array of members with their scores.
        -> nil: None of the keys exists.
        O(K)+O(M*log(N)) where K is the number of keys
    """),
    _command(ops.StoreRange, ADD_SLOWLY, notes=BOUNDS, where={"source": Key(does="RO access")})("""
        ZRANGESTORE destination source start stop [[BYSCORE] | [BYLEX]] [REV] [LIMIT offset count]
        Stores a range of members from a sorted set in another key.
        * source: The sorted set to take them from.
        -> integer: The number of members of the result. If there are none, the key is deleted.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.ScanElements, READ_SLOWLY)(f"""
        ZSCAN key cursor [MATCH pattern] [COUNT count]
        Iterates over members and scores of a sorted set, one page at a time.
        * COUNT (default {SCAN_COUNT_DEFAULT}): About how many to return. Values over {SCAN_COUNT_MAX} count
          as {SCAN_COUNT_MAX}.
        -> array: Two elements: the cursor of the next page as a bulk string, which is `0` after the last
           page, and an array of members and scores of a sorted set. It can be empty before the end.
        O(log(N)+M) for every call, where N is the number of elements and M is COUNT
        Tips: nondeterministic_output
    """),
    _command(ops.DrawElements, READ_SLOWLY, where={"count": DRAWN})("""
        ZRANDMEMBER key [count [WITHSCORES]]
        Returns one or more random members of a sorted set.
        * count WITHSCORES as options (default one)
        -> bulk string: Without a count, one of them.
        -> array: With a count, the members.
        -> nil: Without a count, the key doesn't exist.
        O(N) where N is the number of elements returned
        Tips: nondeterministic_output
    """),
    _command(ops.CountNames, READ, notes=_SAME_SCORES, glossary=_BY_NAME)("""
        ZLEXCOUNT key min max
        Returns the number of members in a sorted set within a range of names.
        -> integer: The number of members.
        O(log(N)) where N is the number of members
    """),
    _command(ops.GetByName, READ_SLOWLY, notes=_SAME_SCORES, glossary=_BY_NAME)("""
        ZRANGEBYLEX key min max [LIMIT offset count]
        Returns members in a sorted set within a range of names.
        -> array: The members; with WITHSCORES also their scores.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.GetByName, READ_SLOWLY, notes=_SAME_SCORES, glossary=_BY_NAME)("""
        ZREVRANGEBYLEX key max min [LIMIT offset count]
        Returns members in a sorted set within a range of names in reverse order.
        -> array: The members; with WITHSCORES also their scores.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.PopScores, WRITE, "RW access delete")("""
        ZPOPMIN key [count]
        Returns the members with the lowest scores in a sorted set after removing them.
        * count (default 1): The number of members.
        -> array: The members with their scores.
        O(log(N)*M) where N is the number of members and M the number of those removed
    """),
    _command(ops.PopScores, WRITE, "RW access delete")("""
        ZPOPMAX key [count]
        Returns the members with the highest scores in a sorted set after removing them.
        * count (default 1): The number of members.
        -> array: The members with their scores.
        O(log(N)*M) where N is the number of members and M the number of those removed
    """),
    _command(ops.CountElements, READ, "RO")("""
        ZCARD key
        Returns the number of members in a sorted set.
        -> integer: The number of members, or 0 if the key doesn't exist.
    """),
    _command(ops.GetScores, READ)("""
        ZSCORE key member
        Returns the score of a member in a sorted set.
        -> double: The score.
        -> nil: The member or the key doesn't exist.
    """),
    _command(ops.GetScores, READ)("""
        ZMSCORE key member [member ...]
        Returns the score of one or more members in a sorted set.
        -> array: The scores; nil for each member that doesn't exist.
        O(N) where N is the number of members being requested
    """),
    _command(ops.GetRank, READ)("""
        ZRANK key member [WITHSCORE]
        Returns the index of a member in a sorted set ordered by ascending scores.
        -> integer: The index, from 0 on.
        -> array: With WITHSCORE, index and score.
        -> nil: There is no such member.
        O(log(N)) where N is the number of members
    """),
    _command(ops.GetRank, READ)("""
        ZREVRANK key member [WITHSCORE]
        Returns the index of a member in a sorted set ordered by descending scores.
        -> integer: The index, from 0 on.
        -> array: With WITHSCORE, index and score.
        -> nil: There is no such member.
        O(log(N)) where N is the number of members
    """),
    _command(ops.CountScores, READ)("""
        ZCOUNT key min max
        Returns the count of members in a sorted set that have scores within a range.
        -> integer: The number of members.
        O(log(N)) where N is the number of members
    """),
    _command(ops.GetByRank, READ_SLOWLY)("""
        ZRANGE key start stop [[BYSCORE] | [BYLEX]] [REV] [LIMIT offset count] [WITHSCORES]
        Returns members in a sorted set within a range of indexes, of scores, or of names.
        -> array: The members; with WITHSCORES also their scores.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.GetByRank, READ_SLOWLY)("""
        ZREVRANGE key start stop [WITHSCORES]
        Returns members in a sorted set within a range of indexes in reverse order.
        -> array: The members; with WITHSCORES also their scores.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.GetByScore, READ_SLOWLY)("""
        ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]
        Returns members in a sorted set within a range of scores.
        -> array: The members; with WITHSCORES also their scores.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
    _command(ops.GetByScore, READ_SLOWLY)("""
        ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]
        Returns members in a sorted set within a range of scores in reverse order.
        -> array: The members; with WITHSCORES also their scores.
        O(log(N)+M) where N is the number of members and M the number of those in the range
    """),
)
