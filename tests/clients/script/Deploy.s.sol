// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.27;

import {BallotBox} from "../contracts/BallotBox.sol";
import {Token} from "../contracts/Token.sol";

interface Vm {
    function startBroadcast() external;
    function stopBroadcast() external;
}

/// A script for `forge script`. It deploys two contracts, one of them with a salt, and casts a vote.
contract Deploy {
    Vm private constant VM = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));
    bool public constant IS_SCRIPT = true;

    function run(bytes32 salt) external {
        VM.startBroadcast();
        new Token{salt: salt}(1000);
        BallotBox box = new BallotBox(3);
        box.vote(2);
        VM.stopBroadcast();
    }
}
