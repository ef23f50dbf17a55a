// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

interface Elections {
    function tally(uint256 election) external view returns (uint256[] memory counts, uint256 sealedCount, uint256 total);
}

/// Gives each account one vote. Can also read an election's total from the network's native Elections contract.
contract BallotBox {
    Elections private constant ELECTIONS = Elections(0x70736570686F7300000000000000000000000001);

    mapping(address => bool) public hasVoted;
    uint256[] public counts;

    event Voted(address indexed voter, uint256 choice);
    error NoSuchChoice(uint256 choice);

    constructor(uint256 choices) {
        counts = new uint256[](choices);
    }

    function vote(uint256 choice) external {
        require(!hasVoted[msg.sender], "has voted");
        if (choice >= counts.length) revert NoSuchChoice(choice);
        hasVoted[msg.sender] = true;
        counts[choice] += 1;
        emit Voted(msg.sender, choice);
    }

    function totalOf(uint256 election) external view returns (uint256 total) {
        (, , total) = ELECTIONS.tally(election);
    }
}
